-module(chain).
-mode(compile).
-export([main/1]).

% Much work for each call: while BEAM makes a tail call or schedules, its frame pointer does not lead to the caller.
-define(MIX(Seed), ((((Seed) * 31 + 7) rem Count * 33 + 5) rem Count * 35 + 3) rem Count).
leaf(0, Seed) -> Seed;
leaf(Count, Seed) -> leaf(Count - 1, ?MIX(?MIX(?MIX(?MIX(Seed))))).

middle(Count) -> leaf(Count, 1) + Count.

main(Arguments) -> put(sink, middle(1000000 + length(Arguments))), main(Arguments).
