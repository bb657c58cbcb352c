%% The switch that the mutated modules call. mutate.escript compiles it with the number of the active mutant, or 0.
%%
%% A mutant logs each second in which it changes a decision. It also logs while it is not active, so a run without
%% mutants shows which of them could change that run.
-module(ferret_mutant).
-export([enter/1, fires/1, choose/3, call/5, cons/3]).

%% Logs that a block has run, once in the life of a node.
enter(Block) ->
    log("block", Block, 1).

%% Returns whether the caller takes the mutated path. The caller knows that the two paths differ.
fires(Mutant) ->
    log("mutant", Mutant, erlang:system_time(second)),
    Mutant =:= ?ACTIVE.

choose(_, Same, Same) ->
    Same;
choose(Mutant, Original, Mutated) ->
    case fires(Mutant) of
        true -> Mutated;
        false -> Original
    end.

call(Mutant, Original, Mutated, Left, Right) ->
    choose(Mutant, erlang:Original(Left, Right), erlang:Mutated(Left, Right)).

cons(Mutant, Head, Tail) ->
    choose(Mutant, [Head | Tail], Tail).

%% The logger is a process, which would lose the line if the node crashed at once.
log(Kind, Number, Period) ->
    case atomics:exchange(periods(), Number, Period) of
        Period -> ok;
        _ -> erlang:display_string(stdout, lists:concat(["ferret-", Kind, " ", Number, "\n"]))
    end.

periods() ->
    case persistent_term:get(?MODULE, none) of
        none ->
            persistent_term:put(?MODULE, atomics:new(?NUMBER_MAX, [])),
            periods();
        Periods ->
            Periods
    end.
