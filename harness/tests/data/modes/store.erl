#!/usr/bin/env escript
%%! +S 1 +sbwt none
%% The first node has all data, and the others forward to it. With an argument, they answer by
%% themselves if it does not respond.
-mode(compile).
-define(OPTIONS, [{packet, line}, {active, false}]).

main(Arguments) ->
    ets:new(data, [named_table, public]),
    {ok, Server} = gen_tcp:listen(7000, [{backlog, 128} | ?OPTIONS]),
    accept(Server, Arguments =/= []).

accept(Server, IsBroken) ->
    {ok, Client} = gen_tcp:accept(Server),
    spawn(fun() -> serve(Client, IsBroken) end),
    accept(Server, IsBroken).

serve(Client, IsBroken) ->
    try
        {ok, Line} = gen_tcp:recv(Client, 0),
        ok = gen_tcp:send(Client, answer(os:getenv("NODE"), Line, IsBroken))
    of
        ok -> serve(Client, IsBroken)
    catch
        error:_ -> gen_tcp:close(Client)
    end.

answer("n1", Line, _) ->
    execute(string:lexemes(Line, [$\s, $\n, "\r\n"]));
answer(_, Line, IsBroken) ->
    case forward(gen_tcp:connect("n1", 7000, ?OPTIONS, 300), Line) of
        {ok, Reply} -> Reply;
        {error, _} when IsBroken -> answer("n1", Line, IsBroken)
    end.

forward({ok, Peer}, Line) ->
    gen_tcp:send(Peer, Line),
    Reply = gen_tcp:recv(Peer, 0, 300),
    gen_tcp:close(Peer),
    Reply;
forward(Error, _) ->
    Error.

execute(["set", Key, Value]) ->
    ets:insert(data, {Key, Value}),
    "OK\n";
execute(["get", Key]) ->
    case ets:lookup(data, Key) of
        [{_, Value}] -> Value ++ "\n";
        [] -> "NIL\n"
    end.
