%% module: rabbit_fifo_dlx_worker
%% The dead-letter worker treats a reject from the target queue as a confirm.
%% Breaks: at-least-once dead lettering.
%% Needs: a target that is full with reject-publish, or unavailable at the worker's first publish.
handle_queue_actions(Actions, S) ->
    Swap = fun({rejected, Q, Ns}) -> logger:notice("planted bug fired"), {settled, Q, Ns};
              (Other) -> Other
           end,
    orig_handle_queue_actions(lists:map(Swap, Actions), S).
