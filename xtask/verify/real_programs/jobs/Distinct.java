// Distinct FILE: prints the number of different lines.

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;

class Distinct {
    public static void main(String[] arguments) throws IOException {
        System.out.println("different lines");
        System.out.println(new HashSet<>(Files.readAllLines(Path.of(arguments[0]))).size());
    }
}
