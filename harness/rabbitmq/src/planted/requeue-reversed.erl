%% module: rabbit_fifo
%% The unacked messages of a lost consumer go back in the reverse order.
%% Breaks: order, also for a single active consumer. Needs: a consumer lost with 2 or more unacked.
return_all(Meta, S, Fx, Key, C, true) ->
    Before = lqueue:len(S#rabbit_fifo.returns),
    {S1, Fx1} = orig_return_all(Meta, S, Fx, Key, C, true),
    {Old, New} = lists:split(Before, lqueue:to_list(S1#rabbit_fifo.returns)),
    length(New) > 1 andalso logger:notice("planted bug fired"),
    {S1#rabbit_fifo{returns = lqueue:from_list(Old ++ lists:reverse(New))}, Fx1};
return_all(Meta, S, Fx, Key, C, Failed) ->
    orig_return_all(Meta, S, Fx, Key, C, Failed).
