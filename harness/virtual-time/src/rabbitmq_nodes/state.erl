%% Reads the state of this node and of its queues, with the functions that `rabbitmq-diagnostics` calls.
%%
%% `state.rs` describes the answer.
-module(ferret_state).
-export([read/0, service/0, alarms/0, partitions/0, queues/0, definition/1, members/1]).
-export([disable_flags/1, enabled_flags/1]).

read() ->
    Service = service(),
    case Service of
        stopped ->
            #{service => Service};
        _ ->
            #{
                service => Service,
                store => case rabbit_khepri:is_enabled() of true -> khepri; false -> mnesia end,
                members => lists:sort(rabbit_nodes:list_members()),
                partitions => partitions(),
                alarms => alarms(),
                disabled_flags => disabled_flags(),
                queues => lists:flatmap(fun queue/1, rabbit_amqqueue:list())
            }
    end.

service() ->
    case rabbit:is_running() of
        false -> stopped;
        true ->
            IsSuspended = fun({Listener, _}) -> ranch:get_status(Listener) =:= suspended end,
            case {rabbit:is_serving(), lists:any(IsSuspended, ranch_server:get_listener_sups())} of
                {false, _} -> drained;
                {true, true} -> suspended;
                {true, false} -> serving
            end
    end.

alarms() ->
    [Kind || {{resource_limit, Kind, _}, _} <- rabbit_alarm:get_local_alarms()].

%% RabbitMQ 4.3 has no Mnesia.
partitions() ->
    case erlang:function_exported(rabbit_node_monitor, partitions, 0) of
        true -> lists:sort(rabbit_node_monitor:partitions());
        false -> []
    end.

%% Unlike `rabbit_amqqueue:list`, this does not ask the other nodes whether they run. It fails while the node stops,
%% because no queue is listed then.
queues() ->
    IsListed = fun(Queue) ->
        amqqueue:get_state(Queue) =/= stopped orelse lists:member(amqqueue:qnode(Queue), [node() | nodes()])
    end,
    All = lists:filter(IsListed, rabbit_db_queue:get_all()),
    true = rabbit:is_running(),
    All.

%% A deprecated feature that is permitted counts as a disabled flag.
disabled_flags() ->
    Flags = maps:to_list(rabbit_feature_flags:list(disabled, stable)),
    lists:sort([Name || {Name, Properties} <- Flags, not is_map_key(deprecation_phase, Properties)]).

definition(Queue) ->
    {resource, VirtualHost, queue, Name} = amqqueue:get_name(Queue),
    Policy = case rabbit_policy:effective_definition(Queue) of undefined -> []; Keys -> Keys end,
    Arguments = [{Key, Value} || {Key, Type, Value} <- amqqueue:get_arguments(Queue), Type =/= table, Type =/= array],
    #{name => Name, vhost => VirtualHost,
      definition => #{arguments => maps:from_list(Arguments), policy => rabbit_data_coercion:to_map(Policy)}}.

queue(Queue) ->
    IsPermanent = amqqueue:is_durable(Queue) andalso amqqueue:get_exclusive_owner(Queue) =:= none,
    Policy = case amqqueue:get_policy(Queue) of undefined -> null; Keys -> proplists:get_value(name, Keys) end,
    [maps:merge(definition(Queue), Placement#{policy => Policy, exchanges => exchanges(Queue)})
     || IsPermanent, Placement <- placement(amqqueue:get_type(Queue), Queue)].

exchanges(Queue) ->
    Bindings = rabbit_binding:list_for_destination(amqqueue:get_name(Queue)),
    lists:usort([Name || {binding, {resource, _, exchange, Name}, _, _, _} <- Bindings, Name =/= <<>>]).

placement(rabbit_classic_queue, Queue) ->
    Mirrors = case erlang:function_exported(amqqueue, get_slave_pids, 1) of
        true -> amqqueue:get_slave_pids(Queue);
        false -> []
    end,
    Processes = [Pid || Pid <- [amqqueue:get_pid(Queue) | [Mirror || is_list(Mirrors), Mirror <- Mirrors]], is_pid(Pid)],
    IsMirrored = rabbit_policy:get(<<"ha-mode">>, Queue) =/= undefined andalso
        erlang:function_exported(amqqueue, get_slave_pids, 1),
    [#{
        type => case IsMirrored of true -> mirrored; false -> classic end,
        replicas => lists:usort([node(Pid) || Pid <- Processes]),
        runs_here => lists:any(fun runs_here/1, Processes)
    }];
placement(rabbit_quorum_queue, Queue) ->
    {Server, _} = amqqueue:get_pid(Queue),
    [#{type => quorum, replicas => members(Queue), runs_here => whereis(Server) =/= undefined}];
%% The coordinator starts the members of a stream. Asking it would need a majority.
placement(rabbit_stream_queue, Queue) ->
    [#{type => stream, replicas => members(Queue), runs_here => true}];
placement(_OfPlugin, _) ->
    [].

%% The process of an earlier start of this node is not local.
runs_here(Pid) ->
    try is_process_alive(Pid) catch error:badarg -> false end.

members(Queue) ->
    case amqqueue:get_type_state(Queue) of
        #{nodes := Nodes} when is_map(Nodes) -> lists:sort(maps:keys(Nodes));
        #{nodes := Nodes} -> lists:sort(Nodes)
    end.

%% Makes the first boot leave these feature flags disabled. An unknown name would fail that boot.
disable_flags([]) ->
    ok;
disable_flags(Names) ->
    {Disabled, Enabled} = lists:partition(fun({Name, _}) -> lists:member(Name, Names) end, optional_flags()),
    _ = application:load(rabbit),
    {ok, Version} = application:get_key(rabbit, vsn),
    Entries = case Version >= "4.1" of
        true -> [[$-, Name] || {Name, _} <- Disabled];
        %% Earlier versions only take the list of all flags to enable.
        false -> [Name || {Name, _} <- Enabled] ++ [Name || {Name, #{stability := required}} <- flags()]
    end,
    Entries =/= [] andalso os:putenv("RABBITMQ_FEATURE_FLAGS", unicode:characters_to_list(lists:join($,, Entries))).

%% Returns those of the names that are no disabled feature flags, each with the enabled flags that need it.
enabled_flags(Names) ->
    Disabled = [atom_to_binary(Name) || Name <- maps:keys(rabbit_feature_flags:list(disabled))],
    Dependents = fun(Name) ->
        [Other || lists:keymember(Name, 1, optional_flags()), {Other, #{depends_on := Needed}} <- optional_flags(),
                  lists:member(Name, lists:map(fun erlang:atom_to_binary/1, Needed)), not lists:member(Other, Names)]
    end,
    #{enabled => [[Name, Dependents(Name)] || Name <- Names -- Disabled],
      optional => [Name || {Name, _} <- optional_flags()]}.

optional_flags() ->
    [Flag || {_, Properties} = Flag <- flags(), maps:get(stability, Properties, stable) =:= stable].

%% The flags of the broker and of its enabled plugins. Any module can declare one.
flags() ->
    case persistent_term:get(ferret_flags, undefined) of
        undefined ->
            Flags = lists:usort(lists:flatmap(fun flags_in/1, module_files())),
            persistent_term:put(ferret_flags, Flags),
            Flags;
        Flags ->
            Flags
    end.

module_files() ->
    filelib:wildcard(filename:join([os:getenv("RABBITMQ_PLUGINS_DIR"), "rabbit{,mq_*}-*", "ebin", "*.beam"])).

flags_in(File) ->
    {ok, {_, [{attributes, Attributes}]}} = beam_lib:chunks(File, [attributes]),
    [{atom_to_binary(Name), Properties} || {rabbit_feature_flag, Flags} <- Attributes, {Name, Properties} <- Flags].
