%% module: ra_server
%% A vote compares the terms of the two logs but not their lengths.
%% Breaks: a confirmed message is lost. Needs: a follower that lags, then an election.
is_candidate_log_up_to_date(Length, Theirs, {_, Mine} = Own) ->
    orig_is_candidate_log_up_to_date(Length, Theirs, Own) orelse
        (Theirs =:= Mine andalso ok =:= logger:notice("planted bug fired")).
