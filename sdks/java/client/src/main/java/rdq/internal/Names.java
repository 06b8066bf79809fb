package rdq.internal;

import java.util.regex.Pattern;

/** Refuses at once the names that the database would refuse. */
public final class Names {
  private static final Pattern VALID = Pattern.compile("[a-z0-9][a-z0-9._-]{0,239}");

  private Names() {}

  /** Checks the name of a queue or handler. */
  public static void check(String what, String name) {
    if (!VALID.matcher(name).matches()) {
      throw new IllegalArgumentException(
          "no task can name the " + what + " '" + name + "': use up to 240 of a-z 0-9 . _ -, first a letter or digit");
    }
  }
}
