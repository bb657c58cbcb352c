%% Reports what the replicas of quorum queues do, as lines of JSON. `report.rs` describes the lines.
%%
%% It uses the call tracing of the Erlang VM, so Ra's code stays as it is, and no process of Ra waits for the probe.
%% The node compiles this file without the preprocessor, so it cannot have macros.
-module(ferret_probe).
-export([start/2]).

%% Returns what the probe can see of a replica: `logs`, or `states` too. It tries the functions of this version.
%% A state with more than MessagesMax messages is not copied to the probe.
start(Port, MessagesMax) ->
    Machines = comparable_machines(),
    Limit = case Machines of [] -> -1; _ -> MessagesMax end,
    Required = patterns(Limit),
    case [Function || {Function, _} <- Required, not exists(Function)] of
        [] ->
            Optional = [Group || Group <- optional_patterns(), lists:all(fun({It, _}) -> exists(It) end, Group)],
            Patterns = lists:append([Required, ferret_steps:patterns() | Optional]),
            trace(Port, Patterns, #{messages_max => Limit, machines => Machines}),
            {ok, case Machines of [] -> <<"logs">>; _ -> <<"states">> end};
        [{Module, Function, Arity} | _] ->
            {error, iolist_to_binary(io_lib:format("it has no function `~s:~s/~b`", [Module, Function, Arity]))}
    end.

exists({Module, _, _} = Function) ->
    code:ensure_loaded(Module) =:= {module, Module} andalso erlang:trace_pattern(Function, false, [local]) =:= 1.

%% Returns the modules of the queue's versions, the newest first. If a version's snapshot omits messages that a later
%% entry removes, correct replicas have different states.
comparable_machines() ->
    Modules = lists:uniq([rabbit_fifo:which_module(Version) || Version <- lists:seq(rabbit_fifo:version(), 0, -1)]),
    lists:takewhile(fun(Module) -> not exists({Module, dehydrate_state, 1}) end, Modules).

trace(Port, Patterns, Settings) ->
    {ok, Socket} = gen_tcp:connect({127, 0, 0, 1}, Port, [binary, {active, false}]),
    {time, SystemClock} = lists:keyfind(time, 1, erlang:system_info(os_monotonic_time_source)),
    ClockOffset = erlang:convert_time_unit(SystemClock - erlang:monotonic_time(), native, nanosecond),
    Serve = fun() ->
        maps:foreach(fun erlang:put/2, Settings#{clock_offset => ClockOffset}),
        serve(Socket, [], #{})
    end,
    Probe = spawn_opt(Serve, [{priority, max}]),
    ok = gen_tcp:controlling_process(Socket, Probe),

    [1 = erlang:trace_pattern(Function, MatchSpec, [local]) || {Function, MatchSpec} <- Patterns],
    erlang:trace(new_processes, true, [call, arity, monotonic_timestamp, {tracer, Probe}]).

%% Each group is traced if this version has all of its functions.
optional_patterns() ->
    %% The state of a channel's client has the queue's leader and the flag `slow` at these positions.
    HoldsBack = [{['_', '_', '$1'], [{'=:=', {element, 7, '$1'}, true}], [{message, {element, 3, '$1'}}]}],
    SendsAgain = [{['$1'], [{'=:=', {element, 7, '$1'}, false}], [{message, none}]}],
    [[{{rabbit_fifo_client, settle, 3}, HoldsBack},
      {{rabbit_fifo_client, return, 3}, HoldsBack},
      {{rabbit_fifo_client, discard, 3}, HoldsBack},
      {{rabbit_fifo_client, cancel_timer, 1}, SendsAgain}],
     %% Ra 3 keeps the state of a snapshot that it receives. Ra 2 reads it back with `recover_snapshot`.
     [{{ra_snapshot, complete_accept, 4}, [{'_', [], [{message, none}, {return_trace}]}]},
      {{ra_log, install_snapshot, 4}, [{['$1', '_', '_', '_'], [], [{message, '$1'}]}]}]].

patterns(MessagesMax) ->
    Server = fun(Key) -> {map_get, Key, {element, 3, '$2'}} end,
    Status = ['$1' | lists:map(Server, [current_term, voted_for, log, cluster, cluster_index_term])],
    Acknowledgement = {cast, '_', {'_', {append_entries_reply, '$1', true, '_', '$2', '$3'}}},
    IsShortQueue = [{'=:=', {element, 1, '$1'}, rabbit_fifo}, {'=<', {element, 4, '$1'}, MessagesMax + 1}],
    IsQueue = [{'=:=', {element, 1, '$1'}, rabbit_fifo}],
    Request = {append_entries_rpc, '_', '_', '_', '$1', '_', '$2'},
    [{{ra, start_cluster, 3}, [{['_', '$1', '_'], [], [{message, '$1'}]}]},
     {{ra_server, recover, 1}, [{['$1'], [], [{message, '$1'}]}]},
     {{ra_server, handle_follower, 2}, [{[Request, '_'], [], [{message, {'+', '$1', {length, '$2'}}}]}]},
     {{ra_log, append, 2}, [{['$1', '_'], [], [{message, ['$1']}]}]},
     {{ra_log, write, 2}, [{['$1', '_'], [], [{message, '$1'}]}]},
     {{ra_server, apply_with, 2}, [{['$1', '_'], [], [{message, '$1'}]}]},
     {{ra_machine, apply, 4}, [{['_', '_', '_', '$1'], IsShortQueue, [{message, none}, {return_trace}]},
                               {['_', '_', '_', '$1'], IsQueue, [{message, too_long}]}]},
     {{ra_log, recover_snapshot, 1}, [{'_', [], [{message, none}, {return_trace}]}]},
     %% A replica calls this after each event, with its new state, and before it sends anything.
     {{ra_server_proc, handle_effects, 4}, [{['$1', '_', '_', '$2'], [], [{message, Status}]}]},
     {{ra_server_proc, handle_effect, 5},
      [{['_', Acknowledgement, '_', '_', '_'], [], [{message, ['$1', '$2', '$3']}]},
       {['_', {reply, {request_vote_result, '$1', '$2'}}, '_', '_', '_'], ['$2'], [{message, ['$1']}]}]}].

%% Replicas has the id, as JSON, and the last status of each process that is a replica of a queue.
serve(Socket, Unsent, Replicas) ->
    Timeout = case Unsent of [] -> infinity; _ -> 0 end,
    receive
        {trace_ts, Pid, Kind, {Module, Function, _}, Value, Time} ->
            {Lines, NewReplicas} =
                try
                    dispatch(Pid, Module, {Kind, Function}, Value, Replicas)
                catch
                    _:_ -> {[line(#{failed => #{function => Function}})], Replicas}
                end,
            serve(Socket, dated(Time, Lines, Unsent), NewReplicas);
        {'DOWN', _, process, Pid, _} = Exit ->
            Lines = release(Pid) ++ ferret_steps:report_exit(Exit),
            serve(Socket, dated(erlang:monotonic_time(nanosecond), Lines, Unsent), Replicas);
        _ ->
            serve(Socket, Unsent, Replicas)
    after Timeout ->
        gen_tcp:send(Socket, iolist_to_binary(lists:reverse(Unsent))),
        ferret_steps:obey(Socket),
        serve(Socket, [], Replicas)
    end.

%% The probe can be behind the replicas. A line with @ gives the system's monotonic clock for the lines after it.
dated(_, [], Unsent) ->
    Unsent;
dated(Time, Lines, Unsent) ->
    [[$@, integer_to_binary(Time + get(clock_offset)), $\n | Lines] | Unsent].

dispatch(Pid, Module, {_, Function} = Event, Value, Replicas)
  when Module =:= prim_file; Module =:= file;
       Module =:= ra_server_proc, Function =/= handle_effects, Function =/= handle_effect ->
    {ferret_steps:handle(Pid, Event, Value), Replicas};
dispatch(Pid, ra_log, {call, Function} = Event, Entries, Replicas) when Function =:= append; Function =:= write ->
    {Lines, NewReplicas} = handle(Pid, Event, Entries, Replicas),
    Overwrite = ferret_steps:follow_log(Pid, Entries),
    {Lines ++ [Line || Function =:= write, Line <- Overwrite], NewReplicas};
dispatch(Pid, _, Event, Value, Replicas) ->
    handle(Pid, Event, Value, Replicas).

handle(_, {call, start_cluster}, Configurations, Replicas) ->
    {[line(#{declared => #{replicas => [Id || #{uid := Id} <- Configurations]}})], Replicas};
handle(Pid, {call, recover}, Server, Replicas) ->
    case ra_server:machine(Server) of
        {machine, rabbit_fifo, #{queue_resource := {resource, VirtualHost, queue, Queue}}} ->
            Id = json(ra_server:uid(Server)),
            Fields = [maps:get(Key, Server) || Key <- [current_term, voted_for, log, cluster, cluster_index_term]],
            {Name, _} = ra_server:id(Server),
            Started = [<<"{\"started\":{\"id\":">>, Id, <<",\"name\":">>, json(Name),
                       <<",\"vhost\":">>, json(VirtualHost), <<",\"queue\":">>, json(Queue),
                       <<",\"status\":">>, status_json(status([recover | Fields])),
                       <<",\"state\":">>, queue_state(maps:get(machine_state, Server)), <<"}}\n">>],
            {[Started], Replicas#{Pid => {Id, none}}};
        _ ->
            {[], Replicas}
    end;
handle(Channel, {call, cancel_timer}, _, Replicas) ->
    {release(Channel), Replicas};
handle(Channel, {call, Function}, Leader, Replicas) when Function =:= settle; Function =:= return; Function =:= discard ->
    {hold(Channel, Leader), Replicas};
handle(Pid, _, _, Replicas) when not is_map_key(Pid, Replicas) ->
    {[], Replicas};
handle(Pid, {call, handle_effects}, Fields, Replicas) ->
    Status = status(Fields),
    case maps:get(Pid, Replicas) of
        {_, Status} -> {[], Replicas};
        {Id, _} -> {[step(Id, {<<"status">>, status_json(Status)})], Replicas#{Pid := {Id, Status}}}
    end;
%% The last index of the leader's request is kept until the follower has written or answered it.
handle(Pid, {call, handle_follower}, Last, Replicas) ->
    put({request, Pid}, Last),
    {[], Replicas};
handle(Pid, {call, handle_effect}, [Term, Index, EntryTerm], Replicas) ->
    {Id, _} = maps:get(Pid, Replicas),
    Acknowledgement = [<<"{\"term\":">>, number(Term), <<",\"entry\":">>, numbers(position({Index, EntryTerm})),
                       <<",\"answers_repeated\":">>, number(erase({request, Pid})), $}],
    {[step(Id, {<<"acknowledge">>, Acknowledgement})], Replicas#{Pid := {Id, none}}};
handle(Pid, {return_from, complete_accept}, {_, State, _, _}, Replicas) ->
    put({accepted, Pid}, State),
    {[], Replicas};
handle(Pid, {call, install_snapshot}, {Index, Term}, Replicas) ->
    handle(Pid, {return_from, recover_snapshot}, {#{index => Index, term => Term}, erase({accepted, Pid})}, Replicas);
handle(Pid, Event, Value, Replicas) ->
    {Id, _} = maps:get(Pid, Replicas),
    Event =:= {call, write} andalso erase({request, Pid}),
    {[step(Id, Step) || Step <- steps(Event, Value)], Replicas#{Pid := {Id, none}}}.

hold(Channel, {Name, _}) ->
    case get({holding, Channel}) of
        undefined ->
            put({holding, Channel}, monitor(process, Channel)),
            [line(#{holding => #{channel => hash(Channel), name => Name}})];
        _ ->
            []
    end;
hold(_, undefined) ->
    [].

release(Channel) ->
    case erase({holding, Channel}) of
        undefined ->
            [];
        Monitor ->
            demonitor(Monitor, [flush]),
            [line(#{released => #{channel => hash(Channel)}})]
    end.

line(Report) ->
    [json(Report), $\n].

json(Term) ->
    iolist_to_binary(rabbit_json:encode(Term)).

%% Steps are frequent, and the general encoder would take a tenth of a node's time. So they are joined from parts.
step(Id, {Kind, Value}) ->
    [<<"{\"step\":{\"id\":">>, Id, <<",\"step\":{\"">>, Kind, <<"\":">>, Value, <<"}}}\n">>].

number(undefined) -> <<"null">>;
number(Integer) -> integer_to_binary(Integer).

numbers([]) -> <<"[]">>;
numbers([First | Rest]) -> [$[, number(First), [[$,, number(Next)] || Next <- Rest], $]].

steps({call, Function}, Entries) when Function =:= append; Function =:= write ->
    [{<<"append">>, entry(Entry)} || Entry <- Entries];
%% Ra derives this command from an entry that it is already applying.
steps({call, apply_with}, {_, _, {'$usr', _, {machine_version, _, _}, none}}) ->
    [];
steps({call, apply_with}, {_, Term, {'$ra_cluster', _, delete, _}} = Entry) ->
    [{<<"apply">>, entry(Entry)}, {<<"delete">>, number(Term)}];
steps({call, apply_with}, {_, Term, Command} = Entry) ->
    [{<<"apply">>, entry(Entry)} | [{<<"register">>, json(Client#{term => Term})} || Client <- registered_by(Command)]];
steps({return_from, apply}, Result) ->
    [{<<"state">>, queue_state(element(1, Result))}];
steps({call, apply}, too_long) ->
    [{<<"state">>, <<"null">>}];
steps({return_from, recover_snapshot}, {#{index := Index, term := Term}, State}) ->
    [{<<"install">>, numbers([Index, Term])}, {<<"state">>, queue_state(State)}];
steps({call, handle_effect}, [Term]) ->
    [{<<"vote">>, number(Term)}];
steps(_, _) ->
    [].

registered_by({'$usr', _, {register_enqueuer, Channel}, _}) ->
    [#{node => node_number({Channel, node(Channel)}), role => publisher}];
registered_by({'$usr', _, {checkout, {_, Channel}, Mode, _}, _}) when is_pid(Channel), is_tuple(Mode) ->
    [#{node => node_number({Channel, node(Channel)}), role => consumer}];
registered_by(_) ->
    [].

entry({Index, Term, Command}) ->
    [<<"{\"position\":">>, numbers([Index, Term]), <<",\"hash\":">>, number(hash(Command)), $}].

status([Role, Term, Vote, Log, Cluster, {MembersIndex, _}]) ->
    IsVoter = fun({_, #{voter_status := #{membership := Membership}}}) -> Membership =:= voter;
                 (_) -> true
              end,
    Members = [{Member, IsVoter(Peer)} || {Member, _} = Peer <- maps:to_list(Cluster)],
    {Role, Term, Vote, position(ra_log:last_index_term(Log)), position(ra_log:last_written(Log)),
     position(ra_log:snapshot_index_term(Log)), {MembersIndex, Members}}.

status_json({Role, Term, Vote, Last, Synced, Snapshot, Members}) ->
    [<<"{\"role\":\"">>, atom_to_binary(Role), <<"\",\"term\":">>, number(Term),
     <<",\"vote\":">>, number(node_number(Vote)), <<",\"last\":">>, numbers(Last), <<",\"synced\":">>, numbers(Synced),
     <<",\"snapshot\":">>, numbers(Snapshot), <<",\"members\":">>, members_json(Members), $}].

members_json({Index, Members} = Key) ->
    case get({members, Key}) of
        undefined ->
            Sorted = lists:sort(Members),
            Json = json(#{index => Index,
                          voters => [node_number(Member) || {Member, true} <- Sorted],
                          learners => [node_number(Member) || {Member, false} <- Sorted]}),
            put({members, Key}, Json),
            Json;
        Json ->
            Json
    end.

position({Index, Term}) when is_integer(Term) -> [max(Index, 0), Term];
position({Index, _}) -> [max(Index, 0), 0];
position(undefined) -> [0, 0].

%% The nodes are named n1@localhost, n2@localhost and so on.
node_number({_, Node}) ->
    list_to_integer(lists:takewhile(fun(Character) -> Character =/= $@ end, tl(atom_to_list(Node))));
node_number(undefined) ->
    undefined.

%% The state is a record that begins with the configuration, the messages and their number.
queue_state(State) ->
    case element(4, State) =< get(messages_max) andalso overview(State, get(machines)) of
        #{num_checked_out := Unacked, num_discarded := Waiting, num_discard_checked_out := Forwarded} ->
            [<<"{\"hash\":">>, number(hash(replicated_fields(State))), <<",\"unacked\":">>, number(Unacked),
             <<",\"dead_letters\":">>, number(Waiting + Forwarded), $}];
        false ->
            <<"null">>
    end.

%% Each node makes the first configuration of its replica itself. The time of the last activity begins as the time at
%% which that replica was created, and is the only field with a date.
replicated_fields(State) ->
    [_, _Configuration | Fields] = tuple_to_list(State),
    [Field || Field <- Fields, not (is_integer(Field) andalso Field > 1_000_000_000_000)].

%% A queue keeps the version of its state until all of its nodes have been upgraded.
overview(State, [Machine | Older]) ->
    try Machine:overview(State) catch error:function_clause -> overview(State, Older) end;
overview(_, []) ->
    false.

hash(Term) ->
    erlang:phash2(Term, 1 bsl 32).
