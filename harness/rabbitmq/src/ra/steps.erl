%% Names the steps of a node, for the probe: its file operations, and the messages and transitions of its Raft replicas.
%%
%% Each step is a line `!KIND<tab>PROCESS<tab>NAME`. `steps.rs` reads it. The node compiles this file without the
%% preprocessor, so it cannot have macros.
-module(ferret_steps).
-export([patterns/0, start/0, handle/3, follow_log/2, obey/1, report_exit/1]).

%% These are traced from the boot on, because a later step names its file only by a handle.
patterns() ->
    [{{prim_file, open, 2}, [{['$1', '$2'], [], [{message, {{'$1', '$2'}}}, {return_trace}]}]}].

%% Begins to report the steps. A version may lack some of the functions.
start() ->
    persistent_term:put(ferret_steps, true),
    Handle = [{message, {map_get, handle, {element, 3, '$1'}}}],
    Path = [{message, '$1'}],
    Patterns =
        [{prim_file, Function, Arity, Handle}
         || {Function, Arity} <- [{write, 2}, {pwrite, 2}, {pwrite, 3}, {sync, 1}, {datasync, 1}, {truncate, 1}]] ++
        %% The file server is older than the probe, so its operations are traced in the process that asks for them.
        [{Module, Function, Arity, Path}
         || Module <- [prim_file, file],
            {Function, Arity} <- [{rename, 2}, {delete, 1}, {write_file, 2}]] ++
        [{ra_server_proc, list_to_atom("handle_" ++ atom_to_list(Role)), 2, [{message, {{Role, '$1'}}}]}
         || Role <- [leader, follower, pre_vote, candidate, await_condition, receive_snapshot]] ++
        [{ra_server_proc, handle_enter, 3, [{message, {{'$1', '$2'}}}]}],
    [erlang:trace_pattern({Module, Function, Arity}, [{lists:sublist(['$1', '$2', '_'], Arity), [], Body}], [local])
     || {Module, Function, Arity, Body} <- Patterns],
    ok.

%% Returns the lines for a traced call or return.
handle(Pid, {call, open}, {Path, Modes}) ->
    Changes = lists:any(fun(Mode) -> lists:member(Mode, [write, append, directory]) end, Modes),
    put({opening, Pid}, Changes andalso {changes, file_pattern(Path)}),
    [];
handle(Pid, {return_from, open}, Result) ->
    case {erase({opening, Pid}), Result} of
        {{changes, File}, {ok, {file_descriptor, _, #{handle := Handle}}}} -> put({file, Handle}, File);
        _ -> ok
    end,
    [];
handle(Pid, {call, handle_enter}, {Role, Before}) ->
    [line(transition, Pid, [$\s, atom_to_binary(Before), " becomes ", atom_to_binary(Role)]) || Role =/= Before];
handle(Pid, {call, _}, {Role, Message}) ->
    [line(message, Pid, [$\s, atom_to_binary(Role), " gets ", What]) || What <- [message(Message)], What =/= none];
handle(Pid, {call, Function}, Handle) when is_reference(Handle) ->
    file_step(Pid, Function, get({file, Handle}));
handle(Pid, {call, Function}, Path) ->
    file_step(Pid, Function, file_pattern(Path)).

%% Returns a line if the entries that a replica writes replace some of its log.
follow_log(Pid, [{First, _, _} | _] = Entries) ->
    Last = put({last, Pid}, element(1, lists:last(Entries))),
    [line(transition, Pid, " follower overwrites entries") || is_integer(Last), First =< Last, is_started()];
follow_log(_, []) ->
    [].

%% Ferret stops the node at each write of the probe, and can answer with a process to kill.
obey(Socket) ->
    case is_started() andalso gen_tcp:recv(Socket, 0, 0) of
        {ok, Text} ->
            Pid = list_to_pid(binary_to_list(Text)),
            put({victim, monitor(process, Pid)}, true),
            exit(Pid, kill);
        _ ->
            ok
    end.

%% Returns a line if a process has died of such a kill.
report_exit({'DOWN', Monitor, process, _, Reason}) ->
    [<<"!killed\n">> || erase({victim, Monitor}) =:= true, Reason =:= killed].

is_started() ->
    persistent_term:get(ferret_steps, false).

file_step(_, _, File) when File =:= undefined; File =:= outside ->
    [];
file_step(Pid, Function, File) ->
    {Kind, Verb} = case Function of
        sync -> {sync, " syncs "};
        datasync -> {sync, " syncs "};
        truncate -> {names, " truncates "};
        rename -> {names, " renames "};
        delete -> {names, " removes "};
        _ -> {write, " writes "}
    end,
    [line(Kind, Pid, [Verb, File])].

%% Returns the path below the node's folder, without its generated parts, such as quorum/*.wal.
file_pattern(Path) ->
    case string:split(unicode:characters_to_binary(filename:flatten(Path)), <<"@localhost/">>) of
        [_, Below] ->
            [Name | Folders] = lists:reverse(filename:split(Below)),
            Last = case is_generated(filename:rootname(Name)) of
                true -> [$*, filename:extension(Name)];
                false -> Name
            end,
            iolist_to_binary([[[Folder, $/] || Folder <- lists:reverse(Folders), not is_generated(Folder)], Last]);
        _ ->
            outside
    end.

is_generated(Name) ->
    IsDigitOrCapital = fun(Character) -> Character < $_ andalso Character =/= $- andalso Character =/= $. end,
    lists:any(IsDigitOrCapital, binary_to_list(Name)).

message({append_entries_rpc, _, _, _, _, _, []}) -> "an empty append_entries_rpc";
message({append_entries_reply, _, false, _, _, _}) -> "a failed append_entries_reply";
message({request_vote_result, _, false}) -> "a refused request_vote_result";
message({install_snapshot_rpc, _, _, _, {_, last}, _}) -> "the last install_snapshot_rpc";
message({{_, Node}, Reply}) when is_atom(Node), is_tuple(Reply) -> message(Reply);
message({ra_log_event, Event}) when is_tuple(Event) -> ["the log event ", atom_to_binary(element(1, Event))];
message({command, {'$ra_join', _, _, _}}) -> "a request to add a member";
message({command, {'$ra_leave', _, _, _}}) -> "a request to remove a member";
message({command, {'$ra_cluster', _, delete, _}}) -> "a request to delete the group";
message({command, {'$usr', _, _, _}}) -> "a command";
message({transfer_leadership, _}) -> "a request to transfer the leadership";
message(election_timeout) -> "election_timeout";
message(Message) when is_tuple(Message) ->
    Kinds = [append_entries_rpc, append_entries_reply, request_vote_rpc, request_vote_result, pre_vote_rpc,
             pre_vote_result, install_snapshot_rpc, install_snapshot_result, heartbeat_rpc, heartbeat_reply],
    case lists:member(element(1, Message), Kinds) of
        true -> atom_to_binary(element(1, Message));
        false -> none
    end;
message(_) ->
    none.

line(Kind, Pid, Action) ->
    {Process, IsReplica, Address} = describe(Pid),
    Noun = [" replica" || IsReplica, Kind =/= message, Kind =/= transition],
    [$!, atom_to_binary(Kind), $\t, Address, $\t, Process, Noun, Action, $\n].

%% Returns the name of the process in a step, whether it is a Raft replica, and its address if a supervisor has it.
describe(Pid) ->
    case get({process, Pid}) of
        undefined ->
            Description = look_up(Pid),
            put({process, Pid}, Description),
            Description;
        Description ->
            Description
    end.

look_up(Pid) ->
    Name = case process_info(Pid, registered_name) of {_, Atom} -> atom_to_binary(Atom); _ -> <<"?">> end,
    {Module, Function, _} = proc_lib:translate_initial_call(Pid),
    Address = pid_to_list(Pid),
    case {Module, Name} of
        {ra_server_proc, <<"rabbitmq_metadata">>} -> {"khepri", true, Address};
        {ra_server_proc, <<"rabbit_stream_coordinator">>} -> {"stream coordinator", true, Address};
        {ra_server_proc, _} -> {"queue", true, Address};
        {proc_lib, _} -> describe_helper(process_info(Pid, parent));
        _ ->
            %% A table of dets belongs to OTP, which by design never restarts its process.
            IsServer = lists:member(Function, [init, init_it]) andalso Module =/= dets,
            Label = case is_generated(Name) of true -> atom_to_binary(Module); false -> Name end,
            {Label, false, [Address || IsServer]}
    end.

%% The segment writer, for example, leaves its files to processes that it spawns. Those have no supervisor.
describe_helper({parent, Parent}) when is_pid(Parent), node(Parent) =:= node() ->
    case describe(Parent) of
        {Label, false, Address} -> {Label, false, Address};
        {Label, true, _} -> {[Label, " replica's helper"], false, ""}
    end;
describe_helper(_) ->
    {"a helper", false, ""}.
