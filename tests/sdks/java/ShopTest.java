import static org.junit.jupiter.api.Assertions.assertThrows;

import org.junit.jupiter.api.Test;
import rdq.PermanentException;
import rdq.worker.*;

public class ShopTest {
  @Test
  void anUnknownOrderIsNotRetried() {
    var task = Task.of(Shop.CHARGE, new Shop.Charge(0));
    assertThrows(PermanentException.class, () -> Shop.charge(task, TaskContext.none()));
  }
}
