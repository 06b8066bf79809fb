package rdq.worker;

import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import rdq.internal.Failure;

/** A payload has a field that its class lacks, which Jackson 2 refuses by default. A newer worker may know the field. */
final class UnknownField extends RuntimeException {
  private static final long serialVersionUID = 1;
  /** The message is logged, so it quotes only what looks like a name. */
  private static final Pattern NAME = Pattern.compile("Unrecognized \\w+ \"([\\w$-]{1,100})\"");

  private UnknownField(Matcher name) {
    super("this worker does not know " + (name.lookingAt() ? "the field '" + name.group(1) + "'" : "a field"));
  }

  /** Recognizes the refusal of a codec by its name, because Jackson may be missing. */
  static Optional<UnknownField> in(Throwable refusal) {
    return Failure.chain(refusal).stream()
        .filter(link -> link.getClass().getName().endsWith(".jackson.databind.exc.UnrecognizedPropertyException"))
        .findFirst()
        .map(link -> new UnknownField(NAME.matcher(link.getMessage())));
  }
}
