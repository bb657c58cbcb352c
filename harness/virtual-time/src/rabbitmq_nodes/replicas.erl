%% Lists this node's replicas of the Raft groups: those of quorum queues, of Khepri and of the streams' coordinator.
%%
%% `recovery.rs` describes the answer.
-module(ferret_replicas).
-export([read/0]).

read() ->
    Queues = [Queue || Queue <- rabbit_db_queue:get_all(), amqqueue:get_type(Queue) =:= rabbit_quorum_queue],
    #{is_serving => ferret_state:service() =:= serving,
      replicas => [replica(rabbitmq_metadata, #{kind => khepri}) || rabbit_khepri:is_enabled()] ++
          [replica(rabbit_stream_coordinator, #{kind => stream_coordinator})] ++
          [replica(element(1, amqqueue:get_pid(Queue)), #{kind => queue, name => name(Queue)}) || Queue <- Queues]}.

name(Queue) ->
    {resource, _, queue, Name} = amqqueue:get_name(Queue),
    Name.

%% The counters need no answer of the replica, which may be busy.
replica(Server, Group) ->
    Id = {Server, node()},
    Replica = #{server => Server, group => Group},
    case whereis(Server) =/= undefined andalso (catch ra:key_metrics(Id)) of
        #{state := Role, term := Term, last_applied := Applied} ->
            Members = case Role =:= leader andalso (catch ra:members({local, Id}, 500)) of
                {ok, Ids, _} -> [Node || {_, Node} <- Ids];
                _ -> []
            end,
            Replica#{running => #{term => Term, applied => Applied, members => Members}};
        _ ->
            Replica
    end.
