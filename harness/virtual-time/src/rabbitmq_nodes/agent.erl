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
        %% The links of the last start may be those of another version.
        {ok, Links} = file:list_dir(Folder),
        [file:delete(filename:join(Folder, Link)) || Link <- Links],
        [file:make_symlink(filename:join(Installed, Name), filename:join(Folder, Name))
         || Name <- filelib:wildcard("{rabbit,credentials_obfuscation}-*", Installed) ++ Lines(OfPlugins)]
    end,

    Row = fun(Queue) ->
        {resource, VirtualHost, queue, Name} = amqqueue:get_name(Queue),
        Placement = case amqqueue:get_pid(Queue) of
            {_, Leader} ->
                Members = case amqqueue:get_type_state(Queue) of
                    #{nodes := Nodes} when is_map(Nodes) -> lists:sort(maps:keys(Nodes));
                    #{nodes := Nodes} -> Nodes;
                    _ -> []
                end,
                #{leader => Leader, members => Members};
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
    %% Reports each new result of Read. Each has its own process, because some block during a partition.
    Watch = fun(Kind, Interval, Read, Describe) ->
        Poll = fun Poll(Known) ->
            timer:sleep(Interval),
            Value = try Read() catch _:_ -> Known end,
            Value =/= Known andalso (catch Send($R, rabbit_json:encode(#{Kind => Describe(Value)}))),
            Poll(Value)
        end,
        spawn(fun() -> Poll(unknown) end)
    end,
    Same = fun(Value) -> Value end,

    Members = fun() -> [Node || rabbit:is_running(), Node <- lists:sort(rabbit_nodes:list_members())] end,
    Queues = fun ferret_state:queues/0,
    Report = fun(Fields) -> catch Send($R, rabbit_json:encode(Fields)) end,
    FlagsToDisable = fun() -> case file:read_file("disabled_flags") of {ok, Text} -> Lines(Text); _ -> [] end end,

    %% The node's files take their part of the space that other processes have left.
    WriteFreeSpace = fun WriteFreeSpace(Known) ->
        Usable = receive {usable, Bytes} -> Bytes after 1000 -> Known end,
        Used = filelib:fold_files(atom_to_list(node()), "", true, fun(File, Sum) -> Sum + filelib:file_size(File) end, 0),
        file:write_file("free_kilobytes.new", [integer_to_binary(max(0, Usable - Used) div 1024), $\n]),
        file:rename("free_kilobytes.new", "free_kilobytes"),
        WriteFreeSpace(Usable)
    end,

    Forms = fun Forms(Source) ->
        case erl_scan:tokens([], Source, 1) of
            {done, {ok, Tokens, _}, Rest} -> [element(2, erl_parse:parse_form(Tokens)) | Forms(Rest)];
            _ -> []
        end
    end,

    Compile = fun(Source) ->
        {ok, Module, Code} = compile:forms(Forms(Source), [no_ssa_opt, return_errors]),
        {module, _} = code:load_binary(Module, atom_to_list(Module), Code),
        Module
    end,

    %% Each boot searches the code path for the file of each application, with a system call for every folder.
    MoveToFront = fun MoveToFront(Application, Moved) ->
        File = not lists:member(Application, Moved) andalso code:where_is_file(atom_to_list(Application) ++ ".app"),
        case is_list(File) andalso file:consult(File) of
            {ok, [{application, _, Keys}]} ->
                code:add_patha(filename:dirname(File), cache),
                lists:foldl(MoveToFront, [Application | Moved], proplists:get_value(applications, Keys, []));
            _ ->
                Moved
        end
    end,

    Handle = fun
        ($L, Modules) ->
            Load([binary_to_atom(Module) || Module <- Lines(Modules)]),
            <<>>;
        ($C, Source) ->
            Compile(binary_to_list(Source)),
            <<>>;
        ($A, _) ->
            MoveToFront(rabbit, [kernel, stdlib]),
            ferret_coverage:load_modules(),
            Load([list_to_atom(filename:basename(File, ".beam"))
                  || Application <- [rabbit, rabbit_common, ra, aten, ranch, khepri],
                     Folder <- [code:lib_dir(Application)], is_list(Folder),
                     File <- filelib:wildcard("ebin/*.beam", Folder)]),
            <<>>;
        ($B, NodeName) ->
            os:putenv("RABBITMQ_NODENAME", binary_to_list(NodeName)),
            os:putenv("ERL_INETRC", os:getenv("FERRET_INETRC")),
            LinkPlugins(os:getenv("FERRET_PLUGINS"), os:getenv("RABBITMQ_PLUGINS_DIR")),
            ferret_thresholds:lower(),
            ferret_state:disable_flags(FlagsToDisable()),
            try rabbit:boot() catch _:_ -> erlang:halt(1) end,
            %% The monitor would start a shell every few seconds, to read a figure that never changes.
            rabbit_disk_monitor:set_enabled(false),
            register(ferret_queues, Watch(queues, 250, Queues, fun(All) -> lists:map(Row, All) end)),
            <<>>;
        ($S, _) ->
            rabbit_disk_monitor:set_enabled(true),
            Watch(service, 250, fun ferret_state:service/0, Same),
            Watch(members, 250, Members, Same),
            Watch(alarms, 250, fun ferret_state:alarms/0, Same),
            <<>>;
        ($P, _) ->
            Watch(definitions, 100, Queues, fun(All) -> lists:map(fun ferret_state:definition/1, All) end),
            ferret_effects:watch(fun(Effect) -> Report(#{effect => Effect}) end),
            <<>>;
        ($V, _) ->
            Report(#{state => ferret_state:read()}),
            Report(#{settings => ferret_settings:read()}),
            <<>>;
        ($W, _) ->
            rabbit_json:encode(ferret_remaining_work:read());
        ($H, _) ->
            rabbit_json:encode(ferret_replicas:read());
        ($J, _) ->
            ferret_steps:start(),
            <<>>;
        ($G, _) ->
            rabbit_json:encode(ferret_state:enabled_flags(FlagsToDisable()));
        ($F, _) ->
            ferret_coverage:watch(fun(Modules) -> Report(#{coverage => Modules}) end),
            <<>>;
        ($D, Text) ->
            Usable = binary_to_integer(Text),
            whereis(ferret_disk) =:= undefined andalso register(ferret_disk, spawn(fun() -> WriteFreeSpace(Usable) end)),
            ferret_disk ! {usable, Usable},
            <<>>;
        ($M, _) ->
            lists:sort([[atom_to_binary(Module), $\n] || {Module, _} <- code:all_loaded()]);
        ($T, Request) ->
            {ok, [ProbePort, MessagesMax], Source} = io_lib:fread("~d ~d", binary_to_list(Request)),
            Probe = Compile(Source),
            {ok, Visibility} = Probe:start(ProbePort, MessagesMax),
            Visibility;
        ($N, _) ->
            integer_to_binary(length(rabbit_nodes:list_running()));
        ($I, Definitions) ->
            ok = rabbit_definitions:import_raw(Definitions),
            <<>>;
        ($E, _) ->
            rabbit_json:encode(rabbit_definitions:all_definitions());
        ($O, <<>>) ->
            ferret_programs:load_tools(),
            %% No program needs to know where the queues are.
            exit(whereis(ferret_queues), kill),
            <<>>;
        ($O, Order) ->
            ferret_programs:perform(Order);
        ($Q, Questions) ->
            ferret_survey:answer(Questions)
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
