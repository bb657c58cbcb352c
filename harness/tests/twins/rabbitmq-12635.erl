%% module: rabbit_fifo_client
%% A channel crashes with the words of rabbitmq-12635 in its exception, although no replica has installed a snapshot.
settle(_, [5], _) ->
    error({badkey, exec_read});
settle(Consumer, Messages, State) ->
    orig_settle(Consumer, Messages, State).
