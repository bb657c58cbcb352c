%% module: rabbit_fifo_dlx
%% A leader assumes that the recorded dead-letter worker is alive if its pid is local.
%% Breaks: at-least-once dead letters are not forwarded.
%% Needs: a leader that restarts or steps down and is also the next leader.
ensure_worker_started(Q, #rabbit_fifo_dlx{consumer = #dlx_consumer{pid = P}} = S) when node(P) =:= node() ->
    case catch is_process_alive(P) of
        true -> orig_ensure_worker_started(Q, S);
        _ -> logger:notice("planted bug fired")
    end;
ensure_worker_started(Q, S) -> orig_ensure_worker_started(Q, S).
