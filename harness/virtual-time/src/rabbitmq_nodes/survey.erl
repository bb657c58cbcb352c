%% Answers the questions about the user's definitions with RabbitMQ's own functions.
%%
%% The node has imported a sample of each declaration. `survey.rs` in `ferret-scenario` describes both JSON texts.
-module(ferret_survey).
-export([answer/1]).

answer(Json) ->
    rabbit_json:encode(reply(rabbit_json:decode(Json))).

reply(#{<<"trials">> := Trials}) ->
    lists:map(fun is_refused/1, Trials);
reply(#{<<"quorum_sample">> := QuorumName, <<"hosts">> := Hosts}) ->
    Quorum = sample(QuorumName),
    #{queue_arguments := OfClassic} = rabbit_classic_queue:capabilities(),
    #{queue_arguments := OfQuorum, unsupported_policies := NotForQuorum} = rabbit_quorum_queue:capabilities(),
    #{
        version => list_to_binary(element(2, application:get_key(rabbit, vsn))),
        uses_khepri => rabbit_khepri:is_enabled(),
        default_replicas => replicas(Quorum),
        arguments_not_for_quorum => OfClassic -- OfQuorum,
        keys_not_for_quorum => NotForQuorum,
        arguments => #{classic => OfClassic, quorum => OfQuorum},
        deprecated_features => deprecated_features(),
        hosts => maps:from_list([{Name, host(Host, Quorum)} || #{<<"name">> := Name} = Host <- Hosts])
    }.

is_refused(#{<<"import">> := File}) ->
    rabbit_definitions:import_raw(rabbit_json:encode(File)) =/= ok;
%% An import would not report every refusal of a queue.
is_refused(#{<<"queue">> := Name, <<"durable">> := IsDurable, <<"arguments">> := Arguments}) ->
    Resource = rabbit_misc:r(<<"/">>, queue, Name),
    try rabbit_amqqueue:declare(Resource, IsDurable, false, rabbit_misc:to_amqp_table(Arguments), none, <<"guest">>) of
        {new, _} -> false;
        {protocol_error, _, _, _} -> true
    catch
        exit:{amqp_error, _, _, _} -> true
    end.

deprecated_features() ->
    IsPermitted = fun(Name, _) -> rabbit_deprecated_features:is_permitted(Name) end,
    maps:map(IsPermitted, rabbit_deprecated_features:list(all)).

host(#{<<"name">> := Host, <<"queues">> := Queues, <<"exchanges">> := Exchanges} = Fields, Quorum) ->
    Lists = [list_to_tuple([policy(Host, Policy) || Policy <- maps:get(Key, Fields)])
             || Key <- [<<"policies">>, <<"operator_policies">>]],
    Candidates = fun(Name) ->
        [[element(Position + 1, List) || Position <- Positions]
         || {List, Positions} <- lists:zip(Lists, maps:get(Name, maps:get(<<"candidates">>, Fields)))]
    end,
    Queue = fun(Name, Sample) ->
        Resource = rabbit_misc:r(Host, queue, Name),
        [Policies, OfOperator] = Candidates(Name),
        queue(amqqueue:set_name(sample(Sample), Resource), amqqueue:set_name(Quorum, Resource), Policies, OfOperator)
    end,
    Exchange = fun(Name) ->
        effective(rabbit_policy:match_all(rabbit_misc:r(Host, exchange, Name), hd(Candidates(Name))), [])
    end,
    #{queues => maps:map(Queue, Queues), exchanges => maps:from_list([{Name, Exchange(Name)} || Name <- Exchanges])}.

queue(Queue, AsQuorum, Policies, OfOperator) ->
    #{
        module => amqqueue:get_type(Queue),
        replicas => replicas(Queue),
        effective_policy =>
            effective(rabbit_policy:match_all(Queue, Policies), rabbit_policy:match_all(Queue, OfOperator)),
        policy => choice(Queue, AsQuorum, Policies),
        operator_policy => choice(Queue, AsQuorum, OfOperator)
    }.

%% Both lists are sorted by priority, the highest first.
effective(Policies, OfOperator) ->
    First = fun([]) -> undefined; ([Policy | _]) -> Policy end,
    case rabbit_policy:merge_operator_definitions(First(Policies), First(OfOperator)) of
        undefined -> #{};
        Keys -> maps:from_list(Keys)
    end.

choice(Queue, AsQuorum, Policies) ->
    Best = best(Queue, Policies),
    CouldWin = fun(Policy) -> Best =:= [] orelse field(priority, Policy) >= field(priority, hd(Best)) end,
    Matches = fun(Policy, Keys) ->
        rabbit_policy:match_all(Queue, [lists:keystore(definition, 1, Policy, {definition, Keys})]) =/= []
    end,

    %% A policy that matches only without one of its keys is ignored because of that key.
    Ignored = [
        {field(name, Policy), Key}
     || Policy <- Policies, CouldWin(Policy), Matches(Policy, []),
        {Key, _} = Entry <- lists:reverse(field(definition, Policy)), not Matches(Policy, [Entry])
    ],
    #{
        best => [field(name, Policy) || Policy <- Best],
        ignored => maps:from_list(Ignored),
        best_for_quorum => [field(name, Policy) || Policy <- best(AsQuorum, Policies)]
    }.

best(Queue, Policies) ->
    Matching = rabbit_policy:match_all(Queue, Policies),
    [Policy || Policy <- Matching, field(priority, Policy) == field(priority, hd(Matching))].

replicas(Queue) ->
    case amqqueue:get_type_state(Queue) of
        #{nodes := Nodes} when is_map(Nodes) -> map_size(Nodes);
        #{nodes := Nodes} -> length(Nodes);
        _ -> 1
    end.

sample([Host, Name]) ->
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(Host, queue, Name)),
    Queue.

%% Returns a policy in the form in which RabbitMQ lists those that it has stored.
policy(Host, #{<<"name">> := Name, <<"pattern">> := Pattern, <<"definition">> := Definition} = Fields) ->
    [
        {vhost, Host},
        {name, Name},
        {pattern, Pattern},
        {'apply-to', maps:get(<<"apply-to">>, Fields)},
        {definition, maps:to_list(Definition)},
        {priority, maps:get(<<"priority">>, Fields)}
    ].

field(Key, Policy) ->
    proplists:get_value(Key, Policy).
