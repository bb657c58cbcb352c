%% Lowers the sizes at which RabbitMQ compacts its logs and begins new files, so that a short run reaches that code.
%%
%% The node compiles this file without the preprocessor, so it cannot have macros.
-module(ferret_thresholds).
-export([lower/0]).

%% Call this before the boot. It has no effect unless the node's folder has the scenario's `compact-after`.
lower() ->
    case file:read_file("compact_after") of
        {ok, Text} -> lower(binary_to_integer(Text));
        {error, enoent} -> ok
    end.

lower(Entries) ->
    %% A version ignores the keys of the others. The settings of rabbitmq.conf replace these.
    application:set_env(
        [{ra, [{segment_max_entries, Entries},
               {wal_max_entries, Entries * 8},
               {snapshot_chunk_size, Entries * 64}]},
         {osiris, [{max_segment_size_chunks, Entries}]},
         {rabbit, [{quorum_snapshot_interval, Entries},
                   {quorum_min_checkpoint_interval, Entries div 2},
                   {quorum_segment_max_entries, Entries},
                   {quorum_wal_max_entries, Entries * 8},
                   {quorum_snapshot_chunk_size, Entries * 64},
                   {classic_queue_index_v2_segment_entry_count, Entries},
                   {msg_store_file_size_limit, Entries * 2048}]}],
        [{persistent, true}]),
    spawn(fun() -> force_checkpoints(Entries, #{}) end).

%% The amounts after which a quorum queue takes a checkpoint are constants. So each replica gets the request of
%% `rabbitmq-queues force_checkpoint`, if this version has that command. Forced has the index of its last request.
force_checkpoints(Entries, Forced) ->
    timer:sleep(500),
    %% A replica of 4.2 never starts again if it is killed while its checkpoint is ahead of its written log.
    Due = [{Name, Applied}
           || {Name, #{last_applied := Applied, last_written_index := Written}} <- replicas(),
              Applied =< Written,
              Applied >= maps:get(Name, Forced, 0) + Entries],
    [ra:cast_aux_command({Name, node()}, force_checkpoint) || {Name, _} <- Due],
    force_checkpoints(Entries, maps:merge(Forced, maps:from_list(Due))).

%% The tables are missing while the node boots or stops.
replicas() ->
    try
        [{Name, ra:key_metrics({Name, node()})}
         || erlang:function_exported(rabbit_quorum_queue, force_checkpoint, 2),
            {Name, _, _} <- ets:tab2list(ra_state),
            ra_directory:uid_of(quorum_queues, Name) =/= undefined]
    catch
        _:_ -> []
    end.
