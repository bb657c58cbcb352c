%% module: ra_server
%% A follower of a queue acknowledges new entries as soon as it has them in memory. `ra-unsynced-ack` must not excuse it.
%% Breaks: a confirmed message is lost. Needs: a power loss of a majority before the fsync.
handle_follower(#append_entries_rpc{term = Term, leader_id = Leader} = Request,
                #{cfg := #cfg{id = {Name, _} = Id}, log := Log} = S) when Name =/= rabbitmq_metadata ->
    Before = ra_log:last_index_term(Log),
    case orig_handle_follower(Request, S) of
        {follower, #{log := NewLog} = S1, Effects} = Result ->
            case ra_log:last_index_term(NewLog) of
                Before ->
                    Result;
                {Index, EntryTerm} ->
                    logger:notice("planted bug fired"),
                    Reply = #append_entries_reply{term = Term, success = true, next_index = Index + 1,
                                                  last_index = Index, last_term = EntryTerm},
                    {follower, S1, [cast_reply(Id, Leader, Reply) | Effects]}
            end;
        Result ->
            Result
    end;
handle_follower(Event, S) -> orig_handle_follower(Event, S).
