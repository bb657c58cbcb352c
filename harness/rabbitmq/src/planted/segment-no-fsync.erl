%% module: ra_log_segment
%% A queue's segment file is closed without fsync. The write-ahead log file is still deleted.
%% Breaks: a confirmed message is lost.
%% Needs: a restart or WAL rollover with a backlog, then a power cut, both on a majority.
close(#state{cfg = #cfg{mode = append, fd = File}, pending_count = N} = S) when N > 0 ->
    case string:find(filename(S), "/quorum/" ++ atom_to_list(node())) of
        nomatch -> orig_close(S);
        _ ->
            logger:notice("planted bug fired"),
            flush(S),
            file:close(File),
            ok
    end;
close(S) -> orig_close(S).
