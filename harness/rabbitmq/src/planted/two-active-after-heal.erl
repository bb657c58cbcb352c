%% module: rabbit_fifo
%% When its node is reachable again, a former single active consumer resumes beside its successor.
%% Breaks: two consumers are active at once.
%% Needs: the active consumer's node cut off from the leader, a successor on another node, then a heal.
apply(Meta, {nodeup, Node} = Cmd, #rabbit_fifo{consumers = Active, waiting_consumers = Waiting} = S) when map_size(Active) > 0 ->
    Back = [W || {_, #consumer{status = suspected_down, next_msg_id = N, cfg = #consumer_cfg{pid = P}}} = W <- Waiting,
                 N > 0, node(P) =:= Node],
    Back =:= [] orelse logger:notice("planted bug fired"),
    orig_apply(Meta, Cmd, S#rabbit_fifo{consumers = maps:merge(Active, maps:from_list(Back)),
                                       waiting_consumers = Waiting -- Back});
apply(Meta, Cmd, S) -> orig_apply(Meta, Cmd, S).
