%% module: ra_server_sup_sup
%% A node logs `name_not_registered` for its replica after every restart, however old the queue is.
restart_server(System, {rabbitmq_metadata, _} = Id, Config) ->
    orig_restart_server(System, Id, Config);
restart_server(_, _, _) ->
    logger:error("name_not_registered"),
    {error, name_not_registered}.
