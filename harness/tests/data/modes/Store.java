import java.io.*;
import java.net.*;
import java.nio.file.Files;
import java.util.concurrent.ConcurrentHashMap;

/**
 * The first node has all data, and the others forward to it. With an argument, they answer by
 * themselves if it does not respond.
 */
public class Store {
    static final ConcurrentHashMap<String, String> DATA = new ConcurrentHashMap<>();

    static String apply(String line) {
        String[] words = line.trim().split(" ");
        if (words.length == 2) return DATA.getOrDefault(words[1], "NIL");
        DATA.put(words[1], words[2]);
        return "OK";
    }

    static BufferedReader reader(Socket socket) throws IOException {
        return new BufferedReader(new InputStreamReader(socket.getInputStream()));
    }

    static String answer(String line, boolean isBroken) throws IOException {
        if (System.getenv("NODE").equals("n1")) return apply(line);
        try (Socket peer = new Socket()) {
            peer.connect(new InetSocketAddress("n1", 7000), 300);
            peer.setSoTimeout(300);
            peer.getOutputStream().write((line + "\n").getBytes());
            String reply = reader(peer).readLine();
            if (reply == null) throw new EOFException();
            return reply;
        } catch (IOException error) {
            if (isBroken) return apply(line);
            throw error;
        }
    }

    static void serve(Socket client, boolean isBroken) {
        try (BufferedReader lines = reader(client)) {
            for (String line; (line = lines.readLine()) != null; ) {
                client.getOutputStream().write((answer(line, isBroken) + "\n").getBytes());
            }
        } catch (IOException error) {
            // The client sees the closed connection.
        }
    }

    public static void main(String[] arguments) throws IOException {
        // As libraries with native code do.
        Files.write(Files.createTempFile("squall-test-native", ".so"), new byte[9]);
        try (ServerSocket server = new ServerSocket(7000, 128)) {
            while (true) {
                Socket client = server.accept();
                new Thread(() -> serve(client, arguments.length > 0)).start();
            }
        }
    }
}
