public class Chain {
    static volatile long sink;

    static long leaf(long seed) {
        for (long i = 0; i < 100_000; i++) seed = seed * 31 + (i ^ (seed >> 7));
        return seed;
    }

    static long middle(long seed) {
        return leaf(seed) + 1;
    }

    static void top() {
        Runnable work = () -> sink = middle(sink);
        work.run();
    }

    public static void main(String[] arguments) {
        while (true) top();
    }
}
