%% module: rabbit_fifo
%% A publish that arrives after a sequence gap is stored at once. Deduplication still works.
%% Breaks: the order of one channel's publishes.
%% Needs: publishes lost between nodes, and a later publish that reaches the same leader before the resend.
maybe_enqueue(I, T, Who, N, Body, Size, Fx, #rabbit_fifo{enqueuers = Es} = S) when is_map_key(Who, Es) ->
    #enqueuer{next_seqno = Want, unused = Early} = E = map_get(Who, Es),
    case lists:member(N, Early) of
        true -> {duplicate, S, Fx};
        false when N < Want; N =:= Want, Early =:= [] ->
            orig_maybe_enqueue(I, T, Who, N, Body, Size, Fx, S);
        false ->
            N > Want andalso logger:notice("planted bug fired"),
            Advance = fun Go(K, [K | Ks]) -> Go(K + 1, Ks);
                          Go(K, Ks) -> E#enqueuer{next_seqno = K, unused = Ks}
                      end,
            Next = S#rabbit_fifo{enqueuers = Es#{Who := Advance(Want, ordsets:add_element(N, Early))}},
            orig_maybe_enqueue(I, T, undefined, undefined, Body, Size, Fx, Next)
    end;
maybe_enqueue(I, T, Who, N, Body, Size, Fx, S) -> orig_maybe_enqueue(I, T, Who, N, Body, Size, Fx, S).
