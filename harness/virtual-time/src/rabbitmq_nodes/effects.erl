%% Reports what an operator's commands do that polling would miss: purges, deletes, shovels and feature flags.
%%
%% A meta trace sees the calls of all processes, beside the trace of the probe. `effects.rs` describes the reports.
-module(ferret_effects).
-export([watch/1]).

watch(Report) ->
    Tracer = spawn(fun() -> follow(Report, #{}) end),
    WithResult = [{'_', [], [{return_trace}]}],
    _ = code:ensure_loaded(rabbit_shovel_parameters),
    [erlang:trace_pattern(Function, MatchSpec, [{meta, Tracer}]) || {Function, MatchSpec} <- [
        {{rabbit_queue_type, purge, 1}, WithResult},
        {{rabbit_queue_type, delete, 4}, WithResult},
        {{rabbit_shovel_parameters, notify, 5}, true},
        {{rabbit_shovel_parameters, notify_clear, 4}, true},
        {{rabbit_ff_controller, enable, 1}, true}
    ]].

%% `Calls` has the queue and the start of each purge or delete that has not returned, by its process.
follow(Report, Calls) ->
    receive
        {trace_ts, Pid, call, {rabbit_queue_type, _, [Queue | _]}, Began} ->
            follow(Report, case is_channel(Pid) of true -> Calls; false -> Calls#{Pid => {Queue, Began}} end);
        {trace_ts, Pid, return_from, {rabbit_queue_type, Function, _}, Result, Ended} ->
            case {Calls, Result} of
                {#{Pid := {Queue, Began}}, {ok, Messages}} ->
                    {resource, VirtualHost, queue, Name} = amqqueue:get_name(Queue),
                    Report(#{removal => #{queue => Name, vhost => VirtualHost, is_delete => Function =:= delete,
                                          messages => Messages, lasted_us => max(0, timer:now_diff(Ended, Began))}});
                _ ->
                    ok
            end,
            follow(Report, maps:remove(Pid, Calls));
        {trace_ts, _, call, {_, notify, [VirtualHost, _, Name, Definition, _]}, _} ->
            Report(#{shovel_set => shovel(VirtualHost, Name, rabbit_data_coercion:to_map(Definition))}),
            follow(Report, Calls);
        {trace_ts, _, call, {_, notify_clear, [_, _, Name, _]}, _} ->
            Report(#{shovel_cleared => Name}),
            follow(Report, Calls);
        {trace_ts, _, call, {rabbit_ff_controller, enable, _}, _} ->
            Report(flags_enabled),
            follow(Report, Calls)
    end.

%% The checkers know the requests of clients.
is_channel(Pid) ->
    proc_lib:translate_initial_call(Pid) =:= {rabbit_channel, init, 1}.

shovel(VirtualHost, Name, Definition) ->
    Source = maps:get(<<"src-queue">>, Definition, null),
    Destinations = case Definition of
        #{<<"dest-queue">> := Queue} -> [Queue];
        #{<<"dest-exchange">> := <<>>, <<"dest-exchange-key">> := Queue} -> [Queue];
        #{<<"dest-exchange">> := Exchange} when Exchange =/= <<>> ->
            try bound_queues([rabbit_misc:r(VirtualHost, exchange, Exchange)], []) catch _:_ -> null end;
        %% Each message keeps its own exchange and routing key.
        _ -> null
    end,
    #{name => Name, source => Source, exchange => maps:get(<<"dest-exchange">>, Definition, null),
      destinations => Destinations}.

%% Returns the queues that any routing key reaches from these exchanges.
bound_queues([], Visited) ->
    lists:sort([Name || {resource, _, queue, Name} <- Visited]);
bound_queues([Resource | Rest], Visited) ->
    case lists:member(Resource, Visited) of
        true -> bound_queues(Rest, Visited);
        false -> bound_queues(next(Resource) ++ Rest, [Resource | Visited])
    end.

next({resource, VirtualHost, exchange, _} = Name) ->
    Bound = [Destination || {binding, _, _, Destination, _} <- rabbit_binding:list_for_source(Name)],
    Key = <<"alternate-exchange">>,
    Alternates = [rabbit_policy:get_arg(Key, Key, Exchange) || {ok, Exchange} <- [rabbit_exchange:lookup(Name)]],
    Bound ++ [rabbit_misc:r(VirtualHost, exchange, Alternate) || Alternate <- Alternates, is_binary(Alternate)];
next(_Queue) ->
    [].
