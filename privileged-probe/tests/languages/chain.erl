-module(chain).
-mode(compile).
-export([main/1]).

leaf(0) -> 0;
leaf(Count) -> leaf(Count - 1).

middle(Count) -> leaf(Count) + Count.

main(Arguments) -> put(sink, middle(1000000 + length(Arguments))), main(Arguments).
