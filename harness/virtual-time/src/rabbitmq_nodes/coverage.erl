%% Measures which functions of RabbitMQ a node calls, with the coverage flags of the JIT compiler (Erlang 27).
%%
%% The node compiles this file without the preprocessor, so it cannot have macros.
-module(ferret_coverage).
-export([load_modules/0, watch/1]).

%% A version lacks some of these modules. The queues' older state machines and Ra's tools are left out.
areas() ->
    [{<<"quorum queues">>,
      [rabbit_quorum_queue, rabbit_fifo, rabbit_fifo_client, rabbit_fifo_dlx, rabbit_fifo_dlx_client,
       rabbit_fifo_dlx_worker, rabbit_fifo_index, rabbit_fifo_q, rabbit_fifo_pq]},
     {<<"classic queues">>,
      [rabbit_classic_queue, rabbit_amqqueue_process, rabbit_queue_consumers, rabbit_variable_queue,
       rabbit_priority_queue, rabbit_classic_queue_index_v2, rabbit_classic_queue_store_v2, rabbit_msg_store,
       rabbit_msg_store_gc, rabbit_dead_letter]},
     {<<"streams">>,
      [rabbit_stream_queue, rabbit_stream_coordinator, osiris_log, osiris_writer, osiris_replica,
       osiris_replica_reader, osiris_tracking]},
     {<<"channels">>,
      [rabbit_channel, rabbit_confirms, rabbit_limiter, rabbit_queue_type]},
     {<<"metadata">>,
      [rabbit_amqqueue, rabbit_binding, rabbit_exchange, rabbit_exchange_type_direct, rabbit_exchange_type_fanout,
       rabbit_exchange_type_headers, rabbit_exchange_type_topic, rabbit_db_queue, rabbit_db_binding,
       rabbit_db_exchange, rabbit_db_topic_exchange, rabbit_khepri, rabbit_policy, rabbit_maintenance]},
     {<<"Ra">>,
      [ra_server, ra_server_proc, ra_log, ra_log_wal, ra_log_segment, ra_log_segments, ra_log_reader,
       ra_log_segment_writer, ra_log_snapshot, ra_log_meta, ra_snapshot, ra_mt, ra_directory]}].

%% Only a module that is loaded in this mode has the flags. Setting one costs a single write.
load_modules() ->
    case erlang:function_exported(code, coverage_support, 0) andalso code:coverage_support() of
        true ->
            Mode = code:set_coverage_mode(function),
            code:ensure_modules_loaded([Module || {_, Modules} <- areas(), Module <- Modules]),
            code:set_coverage_mode(Mode);
        false ->
            ok
    end.

%% Calls Report with the modules that have changed, twice a second.
watch(Report) ->
    Measured = [{Module, Area} || {Area, Modules} <- areas(), Module <- Modules, is_measured(Module)],
    spawn(fun() -> poll(Report, Measured, #{}) end).

is_measured(Module) ->
    try code:get_coverage_mode(Module) =:= function catch error:_ -> false end.

poll(Report, Measured, Known) ->
    Flags = maps:from_list([{Module, code:get_coverage(function, Module)} || {Module, _} <- Measured]),
    Changed = [{Module, describe(Area, map_get(Module, Flags))}
               || {Module, Area} <- Measured, map_get(Module, Flags) =/= maps:get(Module, Known, none)],
    Changed =/= [] andalso Report(maps:from_list(Changed)),
    timer:sleep(500),
    poll(Report, Measured, Flags).

describe(Area, Flags) ->
    Named = [Flag || {{Name, _}, _} = Flag <- Flags, is_named(Name)],
    Unreached = [[atom_to_binary(Name), $/, integer_to_binary(Arity), $\s] || {{Name, Arity}, false} <- Named],
    #{area => Area, functions => length(Named), unreached => iolist_to_binary(Unreached)}.

%% The compiler adds `module_info`, and a function with a leading hyphen for each fun.
is_named(Name) ->
    Name =/= module_info andalso binary:first(atom_to_binary(Name)) =/= $-.
