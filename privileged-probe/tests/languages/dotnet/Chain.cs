using System.Runtime.CompilerServices;

static class Chain {
    [MethodImpl(MethodImplOptions.NoInlining)]
    static long Leaf(long seed) {
        for (long i = 0; i < 100_000; i++) seed = seed * 31 + (i ^ (seed >> 7));
        return seed;
    }

    [MethodImpl(MethodImplOptions.NoInlining)]
    static long Middle(long seed) => Leaf(Leaf(Leaf(seed))) + 1;

    // On x86-64, a method with one call gets no frame pointer.
    [MethodImpl(MethodImplOptions.NoInlining | MethodImplOptions.AggressiveOptimization)]
    static long Top(long seed) => Middle(seed) + 1;

    static void Main(string[] arguments) {
        if (arguments is ["methods"]) Methods.Print();
        else if (arguments is ["shop"]) Shop.Server.Run().Wait();
        else for (long seed = 0;;) seed = Top(seed);
    }
}
