%% module: rabbit_fifo
%% A publish that the channel sent again after a change of leader is stored again.
%% Breaks: one publish gives two messages. Needs: a new leader between commit and notice.
maybe_enqueue(I, T, Who, N, Body, Size, Fx, S) ->
    case orig_maybe_enqueue(I, T, Who, N, Body, Size, Fx, S) of
        {duplicate, _, _} ->
            logger:notice("planted bug fired"),
            orig_maybe_enqueue(I, T, undefined, undefined, Body, Size, Fx, S);
        Other -> Other
    end.
