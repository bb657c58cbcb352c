%% The agent that runs in each node's Erlang VM. It is evaluated, so it needs no compiler.
%%
%% It connects to Ferret before RabbitMQ boots. Each message is a letter and a payload; `agent.rs` lists them.
spawn(fun() ->
    inet_db:set_resolv_conf(""),
    inet_db:set_lookup([file]),
    inet_db:add_host({127, 0, 0, 1}, ["localhost"]),

    Port = list_to_integer(os:getenv("FERRET_AGENT_PORT")),
    {ok, Socket} = gen_tcp:connect({127, 0, 0, 1}, Port, [binary, {packet, 4}]),
    Send = fun(Letter, Payload) -> gen_tcp:send(Socket, [Letter, Payload]) end,
    Lines = fun(Text) -> binary:split(Text, <<"\n">>, [global, trim_all]) end,
    %% Each load copies the VM's table of functions, so one load of many modules is much cheaper.
    Load = fun code:ensure_modules_loaded/1,

    %% RabbitMQ searches every folder of its plugins for each module that it loads, so it gets only those it needs.
    LinkPlugins = fun(Installed, Folder) ->
        filelib:ensure_path(Folder),
        {ok, OfPlugins} = file:read_file("plugin_folders"),
        [file:make_symlink(filename:join(Installed, Name), filename:join(Folder, Name))
         || Name <- filelib:wildcard("{rabbit,credentials_obfuscation}-*", Installed) ++ Lines(OfPlugins)]
    end,

    Row = fun(Queue) ->
        {resource, VirtualHost, queue, Name} = amqqueue:get_name(Queue),
        Placement = case amqqueue:get_pid(Queue) of
            {_, Leader} ->
                #{leader => Leader, members => maps:get(nodes, amqqueue:get_type_state(Queue), [])};
            Pid when is_pid(Pid) ->
                Mirrors = case erlang:function_exported(amqqueue, get_slave_pids, 1) of
                    true -> amqqueue:get_slave_pids(Queue);
                    false -> []
                end,
                #{node => node(Pid), slave_nodes => [node(Mirror) || is_list(Mirrors), Mirror <- Mirrors]};
            _ ->
                #{}
        end,
        Placement#{name => Name, vhost => VirtualHost}
    end,
    Watch = fun Watch(Known) ->
        timer:sleep(250),
        Queues = try rabbit_amqqueue:list() catch _:_ -> Known end,
        Queues =/= Known andalso (catch Send($Q, rabbit_json:encode(lists:map(Row, Queues)))),
        Watch(Queues)
    end,

    Forms = fun Forms(Source) ->
        case erl_scan:tokens([], Source, 1) of
            {done, {ok, Tokens, _}, Rest} -> [element(2, erl_parse:parse_form(Tokens)) | Forms(Rest)];
            _ -> []
        end
    end,

    Handle = fun
        ($L, Modules) ->
            Load([binary_to_atom(Module) || Module <- Lines(Modules)]),
            <<>>;
        ($A, _) ->
            Load([list_to_atom(filename:basename(File, ".beam"))
                  || Application <- [rabbit, rabbit_common, ra, aten, ranch, khepri],
                     Folder <- [code:lib_dir(Application)], is_list(Folder),
                     File <- filelib:wildcard("ebin/*.beam", Folder)]),
            <<>>;
        ($B, NodeName) ->
            os:putenv("RABBITMQ_NODENAME", binary_to_list(NodeName)),
            os:putenv("ERL_INETRC", os:getenv("FERRET_INETRC")),
            LinkPlugins(os:getenv("FERRET_PLUGINS"), os:getenv("RABBITMQ_PLUGINS_DIR")),
            try rabbit:boot() catch _:_ -> erlang:halt(1) end,
            %% The monitor would start a shell every few seconds, to read a figure that never changes.
            rabbit_disk_monitor:set_enabled(false),
            spawn(fun() -> Watch([]) end),
            <<>>;
        ($M, _) ->
            lists:sort([[atom_to_binary(Module), $\n] || {Module, _} <- code:all_loaded()]);
        ($T, Request) ->
            {ok, [ProbePort, MessagesMax], Source} = io_lib:fread("~d ~d", binary_to_list(Request)),
            {ok, Probe, Code} = compile:forms(Forms(Source), [no_ssa_opt, return_errors]),
            {module, _} = code:load_binary(Probe, "probe.erl", Code),
            ok = Probe:start(ProbePort, MessagesMax),
            <<>>;
        ($N, _) ->
            integer_to_binary(length(rabbit_nodes:list_running()));
        ($I, Definitions) ->
            ok = rabbit_definitions:import_raw(Definitions),
            <<>>;
        ($E, _) ->
            rabbit_json:encode(rabbit_definitions:all_definitions())
    end,
    Answer = fun(Letter, Number, Payload) ->
        try
            Send($+, [Number, Handle(Letter, Payload)])
        catch
            error:{badmatch, {error, Text}} when is_binary(Text) -> Send($-, [Number, Text]);
            _:Reason -> Send($-, [Number, unicode:characters_to_binary(io_lib:format("~0tp", [Reason]))])
        end
    end,
    Serve = fun Serve() ->
        receive
            {tcp, Socket, <<Letter, Number:4/binary, Payload/binary>>} ->
                spawn(fun() -> Answer(Letter, Number, Payload) end),
                Serve()
        end
    end,
    Serve()
end).
