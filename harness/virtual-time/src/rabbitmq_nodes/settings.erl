%% Reads the settings with which the queues of this node run, from the processes of those queues.
%%
%% `RunningQueue` in `ferret-scenario` describes the answer. A queue that does not answer in a known form is left out.
-module(ferret_settings).
-export([read/0]).

read() ->
    lists:flatmap(fun(Queue) -> try [queue(Queue)] catch _:_ -> [] end end, rabbit_db_queue:get_all()).

queue(Queue) ->
    Settings = settings(amqqueue:get_type(Queue), amqqueue:get_pid(Queue)),
    Present = maps:filter(fun(_, Value) -> Value =/= undefined end, Settings),
    maps:merge(ferret_state:definition(Queue), Present).

%% A follower can lag behind a change of the policy.
settings(rabbit_quorum_queue, {Server, _}) ->
    Id = {Server, node()},
    {ok, #{leader_id := Id, machine := #{config := Config}}, _} = ra:member_overview(Id, timeout_ms()),
    #{
        is_quorum => true,
        ttl_ms => limit(maps:get(msg_ttl, Config)),
        expires_ms => limit(maps:get(expires, Config)),
        length_max => limit(maps:get(max_length, Config)),
        bytes_max => limit(maps:get(max_bytes, Config)),
        delivery_limit => limit(maps:get(delivery_limit, Config)),
        has_dead_letters => maps:get(dead_lettering_enabled, Config),
        overflow => overflow(maps:get(overflow_strategy, Config, undefined)),
        dead_letters_at_least_once =>
            case Config of #{dead_letter_handler := Handler} -> Handler =:= at_least_once; _ -> undefined end,
        retry_delay_ms => case Config of #{delayed_retry := {_, _, Max}} -> limit(Max); _ -> undefined end
    };
%% No function reports these. Releases add fields in the middle of the record `q`, so most are counted from its end.
settings(rabbit_classic_queue, Pid) when node(Pid) =:= node() ->
    %% `gen_server2` returns its own record, which has that of the queue.
    [State] = [Field || Field <- tuple_to_list(sys:get_state(Pid, timeout_ms())), is_tuple(Field), element(1, Field) =:= q],
    [_SingleActive, _Status, _, _, Overflow, BytesMax, LengthMax, _Key, Exchange, _Senders, _, _, Ttl | _] =
        lists:reverse(tuple_to_list(State)),
    #{
        ttl_ms => limit(Ttl),
        expires_ms => limit(element(8, State)),
        length_max => limit(LengthMax),
        bytes_max => limit(BytesMax),
        has_dead_letters => Exchange =/= undefined,
        overflow => overflow(Overflow)
    }.

limit(undefined) -> undefined;
limit(Number) when is_integer(Number), Number < 0 -> undefined;
limit(Number) when is_integer(Number) -> min(Number, 1 bsl 62).

overflow(Mode) ->
    true = lists:member(Mode, [undefined, drop_head, reject_publish, 'drop-head', 'reject-publish', 'reject-publish-dlx']),
    Mode.

%% A stalled queue must not hold up the others for long.
timeout_ms() -> 1000.
