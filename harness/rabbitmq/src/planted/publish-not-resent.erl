%% module: rabbit_fifo_client
%% After a change of leader a channel sends its acks again, but not its publishes.
%% Breaks: a confirm never comes. Needs: a new leader while a channel on another node publishes.
resend(N, S) ->
    case S#state.pending of
        #{N := {_, Cmd}} when element(1, Cmd) =:= e; element(1, Cmd) =:= enqueue ->
            logger:notice("planted bug fired"), S;
        _ -> orig_resend(N, S)
    end.
