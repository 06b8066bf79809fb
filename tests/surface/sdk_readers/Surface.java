import com.sun.source.tree.ClassTree;
import com.sun.source.tree.MethodTree;
import com.sun.source.tree.ModifiersTree;
import com.sun.source.tree.Tree;
import com.sun.source.tree.VariableTree;
import com.sun.source.util.JavacTask;
import java.io.IOException;
import java.util.List;
import java.util.stream.Collectors;
import javax.lang.model.element.Modifier;
import javax.tools.ToolProvider;

/** Prints a fact for each public name in the given source files, which it only parses. */
public final class Surface {
  public static void main(String[] paths) throws IOException {
    var compiler = ToolProvider.getSystemJavaCompiler();
    var files = compiler.getStandardFileManager(null, null, null).getJavaFileObjects(paths);
    for (var unit : ((JavacTask) compiler.getTask(null, null, null, null, null, files)).parse()) {
      for (var declared : unit.getTypeDecls()) {
        if (declared instanceof ClassTree type && isPublic(type.getModifiers(), false)) {
          describe(unit.getPackageName() + "." + type.getSimpleName(), type);
        }
      }
    }
  }

  private static void describe(String name, ClassTree type) {
    var kind = type.getKind();
    boolean isOpen = kind == Tree.Kind.INTERFACE || kind == Tree.Kind.ANNOTATION_TYPE;
    say(name, "is " + kind);
    if (type.getExtendsClause() != null) {
      say(name, "extends " + type.getExtendsClause());
    }
    type.getImplementsClause().forEach(each -> say(name, "extends " + each));
    int components = 0;
    for (var member : type.getMembers()) {
      if (member instanceof ClassTree inner && isPublic(inner.getModifiers(), isOpen)) {
        describe(name + "." + inner.getSimpleName(), inner);
      } else if (member instanceof MethodTree method && isPublic(method.getModifiers(), isOpen)) {
        var signature = method.getName() + listed(method.getParameters());
        say(name + "." + signature, "returns " + method.getReturnType());
        method.getThrows().forEach(each -> say(name + "." + signature, "requires catching " + each));
        if (isOpen && method.getBody() == null && method.getDefaultValue() == null) {
          say(name, "requires " + signature);
        }
      } else if (member instanceof VariableTree field) {
        if (kind == Tree.Kind.RECORD && !field.getModifiers().getFlags().contains(Modifier.STATIC)) {
          say(name, "component-%02d %s %s".formatted(++components, field.getName(), field.getType()));
        } else if (isPublic(field.getModifiers(), isOpen)) {
          say(name + "." + field.getName(), "is " + field.getType());
        }
      }
    }
  }

  private static boolean isPublic(ModifiersTree modifiers, boolean byDefault) {
    var flags = modifiers.getFlags();
    return flags.contains(Modifier.PUBLIC)
        || flags.contains(Modifier.PROTECTED)
        || byDefault && !flags.contains(Modifier.PRIVATE);
  }

  private static String listed(List<? extends VariableTree> parameters) {
    return parameters.stream().map(each -> each.getType().toString()).collect(Collectors.joining(", ", "(", ")"));
  }

  private static void say(String subject, String claim) {
    System.out.println(subject + ": " + claim);
  }
}
