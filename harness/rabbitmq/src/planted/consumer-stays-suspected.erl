%% module: rabbit_fifo
%% When a node is reachable again its publishers are woken, but its consumers stay suspected.
%% Breaks: a connected consumer gets nothing more. Needs: its node cut off from the leader, then healed.
apply(_Meta, {nodeup, Node}, S) ->
    Cs = maps:values(S#rabbit_fifo.consumers) ++ [C || {_, C} <- S#rabbit_fifo.waiting_consumers],
    [logger:notice("planted bug fired") || #consumer{status = suspected_down, cfg = #consumer_cfg{pid = P}} <- Cs,
                                           node(P) =:= Node],
    Here = [P || P <- maps:keys(S#rabbit_fifo.enqueuers), node(P) =:= Node],
    Up = maps:map(fun(P, E) when node(P) =:= Node -> E#enqueuer{status = up}; (_, E) -> E end,
                  S#rabbit_fifo.enqueuers),
    {S#rabbit_fifo{enqueuers = Up}, ok,
     [{monitor, process, P} || P <- Here] ++ [{send_msg, P, leader_change, ra_event} || P <- Here]};
apply(Meta, Cmd, S) -> orig_apply(Meta, Cmd, S).
