// Crashes in the way that the first argument selects. The second is a value that varies.
public class Store {
    static String leader;

    static void apply(int way, int value) {
        if (way == 0) throw new IllegalStateException("entry " + value + " of " + new Object());
        if (way == 1) throw new IllegalStateException("no quorum");
        if (way == 2) leader.length();
        if (way == 3) new java.util.ArrayList<String>().get(value);
        if (way == 4) new java.util.ArrayList<String>().get(value);
    }

    public static void main(String[] args) {
        int value = Integer.parseInt(args[1]);
        new Thread(() -> {
            try {
                apply(Integer.parseInt(args[0]), value);
            } catch (RuntimeException error) {
                throw new RuntimeException("apply failed", error);
            }
        }, "t".repeat(value)).start();
    }
}
