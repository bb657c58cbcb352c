%% module: ra_server
%% The last member of a queue waits for 30 s as in ra-ignored-snapshot, although its leader has no snapshot.
handle_follower(#append_entries_rpc{prev_log_index = Index} = Request,
                #{cfg := #cfg{id = {Name, _} = Id}, cluster := Members} = State)
  when Name =/= rabbitmq_metadata, Index > 8 ->
    case Id =:= lists:max(maps:keys(Members)) andalso put(has_waited, true) =:= undefined of
        true -> {await_condition, State#{condition => #{predicate_fun => fun(_, S) -> {false, S} end}}, []};
        false -> orig_handle_follower(Request, State)
    end;
handle_follower(Event, State) ->
    orig_handle_follower(Event, State).
