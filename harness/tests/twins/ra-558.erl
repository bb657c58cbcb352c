%% module: ra_server
%% A follower crashes once with the exception and the function of ra-558, although it has no snapshot.
handle_follower(#append_entries_rpc{prev_log_index = Index} = Request, #{cfg := #cfg{id = {Name, _}}} = State)
  when Name =/= rabbitmq_metadata, Index > 8 ->
    case persistent_term:get(has_crashed, false) of
        false ->
            persistent_term:put(has_crashed, true),
            error({not_found, Index});
        true ->
            orig_handle_follower(Request, State)
    end;
handle_follower(Event, State) ->
    orig_handle_follower(Event, State).
