#!/usr/bin/env escript
%% plant.escript PLUGINS PATCH: patches one module in a copy of RabbitMQ's folder of plugins.
%%
%% PATCH begins with the line "%% module: NAME", and has functions. Each one replaces the function with its name and
%% arity, which stays callable as orig_NAME. The module must have been compiled with debug_info.
main([Plugins, PatchFile]) ->
    {ok, Patch} = file:read_file(PatchFile),
    {match, [Module]} = re:run(Patch, "%% module: (\\w+)", [{capture, [1], list}]),
    [Relative] = filelib:wildcard("*/ebin/" ++ Module ++ ".beam", Plugins),
    Beam = filename:join(Plugins, Relative),
    {ok, {_, [{abstract_code, {_, Original}}]}} = beam_lib:chunks(Beam, [abstract_code]),

    Replacements = forms(binary_to_list(Patch)),
    Replaced = functions(Replacements),
    {missing_functions, []} = {missing_functions, Replaced -- functions(Original)},
    Kept = [rename(Form, Replaced) || Form <- Original, element(1, Form) =/= eof],
    {ok, _, Code} = compile:forms(Kept ++ Replacements, [debug_info, deterministic, report_errors]),

    %% The file may be a link to that of the installation.
    ok = file:delete(Beam),
    ok = file:write_file(Beam, Code).

forms(Source) ->
    case erl_scan:tokens([], Source, 1) of
        {done, {ok, Tokens, _}, Rest} ->
            {ok, Form} = erl_parse:parse_form(Tokens),
            [Form | forms(Rest)];
        {more, _} ->
            []
    end.

functions(Forms) ->
    [{Name, Arity} || {function, _, Name, Arity, _} <- Forms].

rename({function, Line, Name, Arity, Clauses} = Form, Replaced) ->
    case lists:member({Name, Arity}, Replaced) of
        true -> {function, Line, list_to_atom("orig_" ++ atom_to_list(Name)), Arity, Clauses};
        false -> Form
    end;
rename(Form, _) ->
    Form.
