%% module: rabbit_fifo
%% A new leader does not monitor the channels of waiting consumers.
%% Breaks: single active consumer failover, as a dead consumer becomes active.
%% Needs: a new leader, then the loss of a consumer that was waiting, and its turn to be active.
state_enter0(leader, #rabbit_fifo{waiting_consumers = [_ | _]} = S, Fx) ->
    All = orig_state_enter0(leader, S, Fx),
    Others = orig_state_enter0(leader, S#rabbit_fifo{waiting_consumers = []}, Fx),
    Skipped = [M || {monitor, process, _} = M <- All -- Others],
    Skipped =:= [] orelse logger:notice("planted bug fired"),
    All -- Skipped;
state_enter0(Role, S, Fx) -> orig_state_enter0(Role, S, Fx).
