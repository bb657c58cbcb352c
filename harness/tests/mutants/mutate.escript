#!/usr/bin/env escript
%% Changes the modules of Ra and of quorum queues, in a copy of RabbitMQ's folder of plugins.
%%
%%   mutate.escript blocks FROM TO           logs each block that runs, and prints every possible mutant as JSON
%%   mutate.escript mutants FROM TO NUMBER…  compiles in these mutants, behind the switch
%%   mutate.escript switch TO NUMBER         makes one mutant the active one; 0 is none
%%
%% A block is the body of a clause. Blocks and mutants are numbered in the order of the code, so all calls agree.
-mode(compile).

-define(MODULES,
        [ra_server, ra_server_proc, ra_log, ra_log_wal, ra_log_segment, ra_log_segments, ra_log_segment_writer,
         ra_log_snapshot, ra_log_meta, ra_log_pre_init, ra_snapshot, ra_mt, ra_directory, rabbit_quorum_queue,
         rabbit_fifo, rabbit_fifo_client, rabbit_fifo_dlx, rabbit_fifo_dlx_client, rabbit_fifo_dlx_worker]).
%% The modules have fewer blocks and mutants than this.
-define(NUMBER_MAX, 50000).
-define(COMPARISONS, #{'==' => '/=', '/=' => '==', '=:=' => '=/=', '=/=' => '=:=',
                       '<' => '=<', '=<' => '<', '>' => '>=', '>=' => '>'}).

main(["blocks", From, To]) ->
    change_modules(From, To, blocks);
main(["mutants", From, To | Numbers]) ->
    change_modules(From, To, lists:map(fun list_to_integer/1, Numbers));
main(["switch", To, Number]) ->
    Source = filename:join(filename:dirname(escript:script_name()), "ferret_mutant.erl"),
    Options = [binary, report, {d, 'ACTIVE', list_to_integer(Number)}, {d, 'NUMBER_MAX', ?NUMBER_MAX}],
    {ok, _, Code} = compile:file(Source, Options),
    ok = file:write_file(filename:join(filename:dirname(beam(To, ra)), "ferret_mutant.beam"), Code).

change_modules(From, To, Wanted) ->
    put(wanted, Wanted),
    put(number, 0),
    [change_module(beam(From, Module), beam(To, Module), Module) || Module <- ?MODULES].

change_module(From, To, Module) ->
    {ok, {_, [{abstract_code, {_, Forms}}]}} = beam_lib:chunks(From, [abstract_code]),
    {ok, _, Code} = compile:forms([form(Module, Form) || Form <- Forms], [debug_info, deterministic, report_errors]),

    %% The file may be a link to that of the installation.
    ok = file:delete(To),
    ok = file:write_file(To, Code).

beam(Plugins, Module) ->
    [Relative] = filelib:wildcard(lists:concat(["*/ebin/", Module, ".beam"]), Plugins),
    filename:join(Plugins, Relative).

form(Module, {function, At, Name, Arity, Clauses}) ->
    put(function, io_lib:format("~s:~s/~b", [Module, Name, Arity])),
    case clauses(Clauses) of
        {Changed, []} ->
            {function, At, Name, Arity, Changed};
        {Changed, Skipped} ->
            Arguments = [variable(At, "Argument", Index) || Index <- lists:seq(1, Arity)],
            OfTuple = [{clause, Line, [{tuple, Line, Patterns}], Guards, Body}
                       || {clause, Line, Patterns, Guards, Body} <- Changed],
            Case = skipping(At, {tuple, At, Arguments}, OfTuple, Skipped),
            {function, At, Name, Arity, [{clause, At, Arguments, [], [Case]}]}
    end;
form(_, Form) ->
    Form.

%% Returns the changed clauses, and the position and number of each that a wanted mutant skips. A skipped clause
%% needs a last one that always matches. Without it, the mutant would be a mere crash.
clauses(Clauses) ->
    HasDefault = is_default(lists:last(Clauses)) orelse is_boolean_test(Clauses),
    Walk = fun({Position, Clause}, Skipped) ->
                   CanSkip = HasDefault andalso (Position < length(Clauses) orelse is_boolean_test(Clauses)),
                   {Changed, Mutant} = clause(Clause, CanSkip),
                   {Changed, [{Position, Mutant} || Mutant =/= none] ++ Skipped}
           end,
    lists:mapfoldl(Walk, [], lists:enumerate(Clauses)).

is_default({clause, _, Patterns, Guards, _}) ->
    Guards =:= [] andalso lists:all(fun(Pattern) -> element(1, Pattern) =:= var end, Patterns).

is_boolean_test([{clause, _, [{atom, _, First}], [], _}, {clause, _, [{atom, _, Second}], [], _}]) ->
    lists:sort([First, Second]) =:= [false, true];
is_boolean_test(_) ->
    false.

clause({clause, At, Patterns, Guards, Body}, CanSkip) ->
    Outer = put(block, next_number()),
    Marker = [switch(At, enter, get(block), []) || get(wanted) =:= blocks],
    Mutant = case CanSkip of
                 true -> mutant(At, "skips this clause", {tuple, At, Patterns});
                 false -> none
             end,
    Changed = statements(Body),
    put(block, Outer),
    {{clause, At, Patterns, Guards, Marker ++ Changed}, Mutant}.

%% Returns a `case` that leaves out a clause while its mutant is active. A guard cannot ask the switch, so a first
%% `case` finds the clause. It is in a fun, so that its patterns bind no variable.
skipping(At, Subject, Clauses, [{Position, Mutant} | Others]) ->
    Value = variable(At, "Value", Mutant),
    Skip = variable(At, "Skip", Mutant),
    {Earlier, [{clause, Line, Patterns, Guards, Body} | Later]} = lists:split(Position - 1, Clauses),
    Asking = [setelement(5, Clause, [{atom, At, false}]) || Clause <- Earlier]
        ++ [{clause, Line, Patterns, Guards, [switch(At, fires, Mutant, [])]},
            {clause, At, [{var, At, '_'}], [], [{atom, At, false}]}],
    Ask = {call, At, {'fun', At, {clauses, [{clause, At, [], [], [{'case', At, Value, Asking}]}]}}, []},

    Case = case is_boolean_test(Clauses) of
               true ->
                   skipping(At, {op, At, 'xor', Value, Skip}, Clauses, Others);
               false ->
                   Guarded = [[{op, At, 'not', Skip} | Guard] || Guard <- max([[]], Guards)],
                   skipping(At, Value, Earlier ++ [{clause, Line, Patterns, Guarded, Body} | Later], Others)
           end,
    {block, At, [{match, At, Value, Subject}, {match, At, Skip, Ask}, Case]};
skipping(At, Subject, Clauses, []) ->
    {'case', At, Subject, Clauses}.

statements([Last]) ->
    [expression(Last)];
statements([Statement | Rest]) ->
    Changed = case is_for_effect(Statement) of
                  true -> deletable(Statement);
                  false -> expression(Statement)
              end,
    [Changed | statements(Rest)].

is_for_effect({match, _, {atom, _, _}, {call, _, _, _} = Call}) -> is_for_effect(Call);
is_for_effect({match, _, {var, _, '_'}, {call, _, _, _} = Call}) -> is_for_effect(Call);
is_for_effect({call, _, _, _} = Call) -> not is_diagnostic(Call);
is_for_effect({op, _, '!', _, _}) -> true;
is_for_effect(_) -> false.

deletable(Statement) ->
    At = element(2, Statement),
    Mutant = mutant(At, "deletes this statement", Statement),
    Changed = expression(Statement),
    unless_none(Mutant, Changed, fun() -> {op, At, 'orelse', switch(At, fires, Mutant, []), Changed} end).

%% Logs and metrics decide nothing.
is_diagnostic({'case', _, Subject, _}) -> is_diagnostic(Subject);
is_diagnostic({call, _, {remote, _, {atom, _, Module}, _}, _}) -> lists:member(Module, [logger, counters]);
is_diagnostic({call, _, {remote, _, _, {atom, _, log}}, _}) -> true;
is_diagnostic({call, _, {atom, _, Name}, _}) -> lists:member(Name, [incr_counter, put_counter]);
is_diagnostic(_) -> false.

expression(Expression) ->
    case is_diagnostic(Expression) of
        true -> Expression;
        false -> mutate(Expression)
    end.

mutate({'case', At, Subject, Clauses}) ->
    ChangedSubject = expression(Subject),
    {Changed, Skipped} = clauses(Clauses),
    skipping(At, ChangedSubject, Changed, Skipped);
mutate({clause, _, _, _, _} = Clause) ->
    element(1, clause(Clause, false));
mutate({Binding, At, Pattern, Value})
  when Binding =:= match; Binding =:= maybe_match; Binding =:= generate; Binding =:= m_generate;
       Binding =:= b_generate ->
    {Binding, At, Pattern, expression(Value)};
mutate({op, At, Operator, Left, Right} = Whole) when is_map_key(Operator, ?COMPARISONS) ->
    replace_function(Whole, Operator, map_get(Operator, ?COMPARISONS), [Left, Right],
                     fun([First, Second]) -> {op, At, Operator, First, Second} end);
mutate({call, At, {atom, _, Name} = Function, [_, _] = Arguments} = Whole) when Name =:= min; Name =:= max ->
    replace_function(Whole, Name, hd([min, max] -- [Name]), Arguments,
                     fun(Changed) -> {call, At, Function, Changed} end);
mutate({op, At, Operator, Left, {integer, _, 1} = One} = Whole) when Operator =:= '+'; Operator =:= '-' ->
    Mutant = mutant(At, "replaces 1 by 0", Whole),
    {op, At, Operator, expression(Left), choice(Mutant, One, {integer, At, 0})};
mutate({cons, At, Head, {var, _, _} = Tail} = Whole) ->
    Mutant = mutant(At, "drops the first element", Whole),
    Changed = expression(Head),
    unless_none(Mutant, {cons, At, Changed, Tail}, fun() -> switch(At, cons, Mutant, [Changed, Tail]) end);
mutate({record, At, {var, _, _} = Base, Name, Fields}) ->
    Keep = fun({record_field, Line, Key, Value}) ->
                   {record_field, Line, Key, kept(Key, Value, {record_field, Line, Base, Name, Key})}
           end,
    {record, At, Base, Name, lists:map(Keep, Fields)};
mutate({map, At, {var, _, _} = Base, Fields}) ->
    Keep = fun({Kind, Line, Key, Value}) ->
                   Get = {remote, Line, {atom, Line, maps}, {atom, Line, get}},
                   {Kind, Line, Key, kept(Key, Value, {call, Line, Get, [Key, Base, {atom, Line, undefined}]})}
           end,
    {map, At, Base, lists:map(Keep, Fields)};
mutate(Tuple) when is_tuple(Tuple) ->
    list_to_tuple(mutate(tuple_to_list(Tuple)));
mutate(List) when is_list(List) ->
    lists:map(fun expression/1, List);
mutate(Leaf) ->
    Leaf.

replace_function(Whole, Original, Mutated, Arguments, Unchanged) ->
    At = element(2, Whole),
    Mutant = mutant(At, lists:concat(["replaces ", Original, " by ", Mutated]), Whole),
    Changed = mutate(Arguments),
    Switched = fun() -> switch(At, call, Mutant, [{atom, At, Original}, {atom, At, Mutated} | Changed]) end,
    unless_none(Mutant, Unchanged(Changed), Switched).

kept(Key, Value, Old) ->
    Mutant = mutant(element(2, Key), "keeps the old value of this field", Key),
    choice(Mutant, expression(Value), Old).

choice(Mutant, Original, Mutated) ->
    unless_none(Mutant, Original, fun() -> switch(element(2, Original), choose, Mutant, [Original, Mutated]) end).

unless_none(none, Unchanged, _) -> Unchanged;
unless_none(_, _, Mutate) -> Mutate().

%% Numbers a possible mutant. Returns its number if it is wanted, and `none` otherwise.
mutant(At, Change, Code) ->
    Number = next_number(),
    case get(wanted) of
        blocks ->
            Text = fun unicode:characters_to_binary/1,
            Description = #{number => Number, block => get(block), function => Text(get(function)),
                            line => erl_anno:line(At), change => Text(Change), code => Text(erl_pp:expr(Code))},
            io:format("~ts~n", [json:encode(Description)]),
            none;
        Numbers ->
            case lists:member(Number, Numbers) of
                true -> Number;
                false -> none
            end
    end.

next_number() ->
    put(number, get(number) + 1),
    get(number).

switch(At, Function, Number, Arguments) ->
    {call, At, {remote, At, {atom, At, ferret_mutant}, {atom, At, Function}}, [{integer, At, Number} | Arguments]}.

variable(At, Name, Number) ->
    {var, At, list_to_atom(lists:concat(["Ferret", Name, Number]))}.
