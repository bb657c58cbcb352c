%% module: rabbit_fifo
%% Messages taken back from an unreachable competing consumer do not count as delivered.
%% Breaks: a second delivery has redelivered = false.
%% Needs: the node of a consumer with unacked messages crashes or is cut off from the leader.
return_all(Meta, S, Fx, Key, #consumer{status = suspected_down} = C, Failed) ->
    put(planted_skip_count, true),
    try orig_return_all(Meta, S, Fx, Key, C, Failed) after erase(planted_skip_count) end;
return_all(Meta, S, Fx, Key, C, Failed) -> orig_return_all(Meta, S, Fx, Key, C, Failed).
incr_msg(M, Failed, Notes) ->
    case get(planted_skip_count) of
        true -> logger:notice("planted bug fired"), M;
        _ -> orig_incr_msg(M, Failed, Notes)
    end.
