%% Performs the orders of a program in this node. `operator.rs` in `ferret-run` describes them.
%%
%% A start of `rabbitmqctl` costs as much as ten programs. So the node loads the tool's own modules, and calls a
%% command's functions to parse, validate and run it. Only the formatting of its output is not used.
-module(ferret_programs).
-export([load_tools/0, perform/1]).

load_tools() ->
    Script = filename:join([os:getenv("FERRET_PLUGINS"), "..", "escript", "rabbitmqctl"]),
    {ok, Sections} = escript:extract(Script, []),
    {ok, Files} = zip:extract(proplists:get_value(archive, Sections), [memory]),
    Modules = maps:from_list([
        {list_to_atom(Name), Code}
     || {Path, Code} <- Files, filename:extension(Path) =:= ".beam",
        Name <- [filename:basename(Path, ".beam")], is_needed(Name)
    ]),
    ok = code:atomic_load([{Module, "rabbitmqctl", Code} || {Module, Code} <- maps:to_list(Modules),
                                                              not erlang:module_loaded(Module)]),

    %% The lines about each connection and each queue would cost more than the requests do.
    logger:set_primary_config(level, notice),
    persistent_term:put(ferret_settings, application:get_all_env(rabbit)).

is_needed(Name) ->
    Unused = ["Elixir.Mix", "Elixir.EEx", "Elixir.Logger", "Elixir.Code.", "Elixir.Module.", "Elixir.Calendar"],
    lists:any(fun(Prefix) -> lists:prefix(Prefix, Name) end, ["Elixir.", "elixir_utils", "elixir_aliases", "elixir_config"])
        andalso not lists:any(fun(Prefix) -> lists:prefix(Prefix, Name) end, Unused).

perform(Json) ->
    Answer = try order(rabbit_json:decode(Json)) of
        {rows, Rows} -> #{rows => [row(Row) || Row <- Rows]};
        {error, Reason} -> #{error => text(Reason)};
        _ -> #{}
    catch
        _:Reason -> #{error => text(Reason)}
    end,
    rabbit_json:encode(Answer).

order(#{<<"order">> := <<"skip-identifiers">>, <<"count">> := Count}) ->
    lists:foreach(
        fun(_) ->
            spawn(fun() -> ok end),
            {ok, Socket} = gen_tcp:listen(0, [{ip, loopback}]),
            gen_tcp:close(Socket)
        end,
        lists:seq(1, Count));
order(#{<<"order">> := <<"begin">>, <<"vhost">> := VHost}) ->
    ok = rabbit_vhost:add(VHost, <<"ferret">>),
    ok = rabbit_auth_backend_internal:set_permissions(<<"guest">>, VHost, <<".*">>, <<".*">>, <<".*">>, <<"ferret">>);
order(#{<<"order">> := <<"restore">>}) ->
    rabbit:is_running() orelse (ok = rabbit:start()),
    Settings = persistent_term:get(ferret_settings),
    [case lists:keyfind(Key, 1, Settings) of
         {_, Value} -> application:set_env(rabbit, Key, Value);
         false -> application:unset_env(rabbit, Key)
     end || Key <- [trace_vhosts | persistent_term:get(ferret_changed, [])]],
    rabbit:is_serving() orelse rabbit_maintenance:revive(),
    [ranch:resume_listener(Listener) || {Listener, _} <- ranch_server:get_listener_sups()],
    ferret_state:alarms() =:= [] orelse vm_memory_monitor:set_vm_memory_high_watermark(0.6);
order(#{<<"order">> := <<"end">>, <<"vhost">> := VHost}) ->
    catch rabbit_auth_backend_internal:delete_user(VHost, <<"ferret">>),
    ok = rabbit_vhost:delete(VHost, <<"ferret">>),
    %% The next program could stumble over a record that the deletion has left.
    Left = [{queues, rabbit_amqqueue:list_names(VHost)},
            {exchanges, [element(2, Exchange) || Exchange <- rabbit_exchange:list(VHost)]},
            {bindings, rabbit_binding:list(VHost)}],
    case [Kind || {Kind, [_ | _]} <- Left] of
        [] -> ok;
        Kinds -> {error, {left_behind, Kinds}}
    end;
order(#{<<"order">> := <<"set">>, <<"settings">> := Settings}) ->
    Keys = [binary_to_atom(Key) || Key <- maps:keys(Settings)],
    persistent_term:put(ferret_changed, lists:usort(Keys ++ persistent_term:get(ferret_changed, []))),
    maps:foreach(fun(Key, Value) -> application:set_env(rabbit, binary_to_atom(Key), Value) end, Settings);
order(#{<<"order">> := <<"kill">>, <<"vhost">> := VHost, <<"role">> := Role, <<"queue">> := Queue} = Order) ->
    %% A supervisor of a classic queue gives up after ten restarts, and that of a replica after two.
    Rounds = case Order of #{<<"until_given_up">> := true} -> 12; _ -> 1 end,
    kill(fun() -> processes(Role, VHost, rabbit_misc:r(VHost, queue, Queue)) end, Rounds);
order(#{<<"order">> := <<"tool">>, <<"vhost">> := VHost, <<"words">> := [Name | Words]} = Order) ->
    #{<<"tool">> := Tool, <<"flags">> := Flags, <<"definition">> := Definition} = Order,
    Command = command(Tool, Name),
    Line = Words
        ++ [iolist_to_binary(rabbit_json:encode(Definition)) || map_size(Definition) > 0]
        ++ lists:flatmap(fun flag/1, maps:to_list(Flags)),
    {Parsed, Given, []} = 'Elixir.RabbitMQ.CLI.Core.Parser':parse_command_specific(Line, Command),
    Defaults = #{node => node(), vhost => VHost, timeout => infinity, longnames => false},
    {Arguments, Options} = Command:merge_defaults(Parsed, maps:merge(Defaults, Given)),
    case Command:validate(Arguments, Options) of
        ok -> output(Command:output(Command:run(Arguments, Options), Options));
        Refusal -> {error, Refusal}
    end.

%% Returns the module of a command, such as 'Elixir.RabbitMQ.CLI.Ctl.Commands.SetPolicyCommand'.
command(Tool, Name) ->
    Scope = case Tool of <<"rabbitmq-", Rest/binary>> -> string:titlecase(Rest); _ -> "Ctl" end,
    Parts = [string:titlecase(Part) || Part <- binary:split(Name, <<"_">>, [global])],
    Module = binary_to_atom(iolist_to_binary(["Elixir.RabbitMQ.CLI.", Scope, ".Commands.", Parts, "Command"])),
    case code:ensure_loaded(Module) of
        {module, _} -> Module;
        _ -> throw(<<"this release does not have the command">>)
    end.

flag({Name, true}) -> [<<"--", Name/binary>>];
flag({Name, Value}) -> [<<"--", Name/binary>>, text(Value)].

output({stream, Stream}) ->
    Rows = 'Elixir.Enum':to_list(Stream),
    case [Row || Row <- Rows, is_tuple(Row), element(1, Row) =:= error] of
        [] -> {rows, Rows};
        [Error | _] -> {error, Error}
    end;
output({error, _ExitCode, Message}) -> {error, Message};
output({ok, [First | _] = Rows}) when is_list(First); is_map(First) -> {rows, Rows};
output({ok, []}) -> ok;
output({ok, Value}) -> {rows, [Value]};
output(Other) -> Other.

row(Row) when is_map(Row) -> row(lists:sort(maps:to_list(Row)));
row([{_, _} | _] = Row) -> [[text(Key), text(Value)] || {Key, Value} <- Row];
row(Value) -> [[<<"value">>, text(Value)]].

text(Text) when is_binary(Text) ->
    case unicode:characters_to_binary(Text) of
        Text -> Text;
        _ -> iolist_to_binary(io_lib:format("~0w", [Text]))
    end;
text(Term) ->
    unicode:characters_to_binary(io_lib:format("~0tp", [comparable(Term)])).

%% Removes what identifies a process, and the order of the keys of a map, which depends on the node's atom table.
comparable(Term) when is_pid(Term); is_reference(Term); is_port(Term); is_function(Term) -> '_';
comparable(Term) when is_tuple(Term) -> list_to_tuple(comparable(tuple_to_list(Term)));
comparable(Term) when is_map(Term) -> comparable(lists:sort(maps:to_list(Term)));
comparable([Head | Tail]) -> [comparable(Head) | comparable(Tail)];
comparable(Term) -> Term.

kill(_, 0) ->
    ok;
kill(Find, Rounds) ->
    Pids = [Pid || Pid <- Find(), is_pid(Pid), node(Pid) =:= node(), is_process_alive(Pid)],
    [exit(Pid, kill) || Pid <- Pids],
    timer:sleep(100),
    Pids =:= [] orelse kill(Find, Rounds - 1).

processes(<<"queue">>, _, Name) ->
    case rabbit_amqqueue:lookup(Name) of
        {ok, Queue} ->
            case amqqueue:get_pid(Queue) of
                {Replica, _Leader} -> [whereis(Replica)];
                Pid -> [Pid]
            end;
        _ ->
            []
    end;
processes(<<"dead-letter-worker">>, _, _) ->
    [Pid || Pid <- processes(), {rabbit_fifo_dlx_worker, _, _} <- [proc_lib:initial_call(Pid)]];
processes(<<"channels">>, _, _) ->
    rabbit_channel:list_local();
processes(<<"connections">>, _, _) ->
    rabbit_networking:local_connections();
processes(<<"vhost">>, VHost, _) ->
    [rabbit_vhost_msg_store:vhost_store_pid(VHost, msg_store_persistent)];
processes(Role, _, _) ->
    throw(<<"no process has the role ", Role/binary>>).
