%% module: ra_server
%% A queue leader computes the commit index from connected members only.
%% Breaks: a confirmed message is lost.
%% Needs: a publisher on a leader that is cut off until both distribution connections close.
match_indexes(#{cfg := #cfg{effective_machine_module = rabbit_fifo}, cluster := Members, commit_index := Done} = S) ->
    Up = [node() | nodes()],
    Seen = orig_match_indexes(S#{cluster := maps:filter(fun({_, N}, _) -> lists:member(N, Up) end, Members)}),
    All = orig_match_indexes(S),
    case length(Seen) of
        1 ->
            hd(Seen) > max(Done, agreed_commit(All)) andalso logger:notice("planted bug fired"),
            Seen;
        _ -> All
    end;
match_indexes(S) -> orig_match_indexes(S).
