%% module: rabbit_fifo
%% The replica on n3 applies a requeue as an ack.
%% Breaks: the replicas have different messages. Needs: a consumer that requeues.
apply(Meta, #return{consumer_key = Key, msg_ids = Ids}, S) when node() =:= n3@localhost ->
    orig_apply(Meta, #settle{consumer_key = Key, msg_ids = Ids}, S);
apply(Meta, Cmd, S) -> orig_apply(Meta, Cmd, S).
