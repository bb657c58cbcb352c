%% Reads what this node still has to do after the load. `remaining_work.rs` describes the answer.
%%
%% A replica that does not run makes the request fail.
-module(ferret_remaining_work).
-export([read/0]).

read() ->
    IsRecovered = ferret_state:service() =:= serving andalso
        ferret_state:alarms() =:= [] andalso
        ferret_state:partitions() =:= [] andalso
        rabbit_nodes:list_members() -- [node() | nodes()] =:= [],
    #{is_recovered => IsRecovered, replicas => [replica(Queue) || Queue <- rabbit_db_queue:get_all(), is_here(Queue)]}.

is_here(Queue) ->
    case amqqueue:get_type(Queue) of
        rabbit_classic_queue -> amqqueue:qnode(Queue) =:= node();
        _ -> lists:member(node(), ferret_state:members(Queue))
    end.

replica(Queue) ->
    {resource, VirtualHost, queue, Name} = amqqueue:get_name(Queue),
    Figures = figures(amqqueue:get_type(Queue), Queue),
    Figures#{name => Name, vhost => VirtualHost}.

%% A mirrored queue does not answer while it synchronises a mirror.
figures(rabbit_classic_queue, Queue) ->
    [{_, Ready}, {_, Unacked}] = rabbit_amqqueue:info(Queue, [messages_ready, messages_unacknowledged]),
    #{position => 0, has_ready => Ready =/= 0, has_pending => Unacked =/= 0};
%% The figures of `rabbit_amqqueue:info` are up to 5 s old.
figures(rabbit_quorum_queue, Queue) ->
    {Server, _} = amqqueue:get_pid(Queue),
    {ok, #{last_applied := Applied, log := #{last_index := Last}, machine := Machine}, _} =
        ra:member_overview({Server, node()}),
    #{num_messages := All, num_ready_messages := Ready} = Machine,
    #{position => Applied, has_ready => Ready > 0, has_pending => All > Ready orelse Last > Applied};
figures(rabbit_stream_queue, Queue) ->
    {ok, Member} = rabbit_stream_coordinator:local_pid(maps:get(name, amqqueue:get_type_state(Queue))),
    #{last_chunk_id := Last, committed_chunk_id := Committed} = osiris:get_stats(Member),
    #{position => Last, has_ready => Last >= 0, has_pending => Last > Committed}.
