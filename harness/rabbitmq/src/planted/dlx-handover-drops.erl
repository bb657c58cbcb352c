%% module: rabbit_fifo_dlx
%% A new dead-letter worker takes what its predecessor held as done.
%% Breaks: at-least-once dead lettering. Needs: a new leader while dead letters are under way.
apply(Meta, {dlx, #checkout{}} = Cmd, at_least_once,
      #rabbit_fifo_dlx{consumer = #dlx_consumer{checked_out = Held}} = S) ->
    map_size(Held) > 0 andalso logger:notice("planted bug fired"),
    {S1, _} = orig_apply(Meta, {dlx, #settle{msg_ids = maps:keys(Held)}}, at_least_once, S),
    orig_apply(Meta, Cmd, at_least_once, S1);
apply(Meta, Cmd, How, S) -> orig_apply(Meta, Cmd, How, S).
