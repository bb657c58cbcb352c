%% Prints what a boot waits for, as soon as this module is loaded.
-module(ferret_stalled_boot).
-on_load(print/0).

print() ->
    Stacks = [[{Module, Function, Arity} || {Module, Function, Arity, _} <- Stack]
              || Process <- processes(), {_, [{gen, do_call, _, _} | Stack]} <- [process_info(Process, current_stacktrace)]],
    [io:format(user, "Ferret: a process waits in ~0p~n", [Stack]) || Stack <- Stacks],

    %% `hung_boots.rs` looks for this tag.
    has_flags_deadlock() andalso io:format(user, "ferret:flags-deadlock~n", []),
    ok.

%% In this state, the controller waits for an answer from the holder of the global name, and answers no request.
has_flags_deadlock() ->
    Controller = whereis(rabbit_ff_controller),
    case global:whereis_name({rabbit_ff_controller, global}) of
        Controller when is_pid(Controller) ->
            element(1, catch sys:get_state(Controller)) =:= waiting_for_end_of_controller_task;
        _ ->
            false
    end.
