%% module: ra_server
%% A follower ignores the entries that would end its wait, although its leader has no snapshot.
follower_catchup_cond(_, #append_entries_rpc{}, #{cfg := #cfg{id = {Name, _}}} = State)
  when Name =/= rabbitmq_metadata ->
    {false, State};
follower_catchup_cond(Reason, Message, State) ->
    orig_follower_catchup_cond(Reason, Message, State).
