package shop;

import java.io.IOException;
import java.io.UncheckedIOException;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.dao.DuplicateKeyException;

/** The rest of the application whose class Payments the manual shows. */
@SpringBootApplication
public class Bank {
  /** Order 13 fails in the listener, and succeeds in the handler. */
  public void charge(int order) {
    String caller = Thread.currentThread().getName().startsWith("rdq-handler") ? "handler" : "listener";
    if (order == 13 && caller.equals("listener")) {
      throw new UncheckedIOException(new IOException("the bank is closed"));
    }
    System.out.println("the " + caller + " has charged " + order + ".");
  }

  public static void main(String[] args) {
    Payments payments = SpringApplication.run(Bank.class, args).getBean(Payments.class);
    try {
      payments.placeOrder(42);
      payments.placeOrder(42);
    } catch (DuplicateKeyException e) {
      System.out.println("an order was rolled back.");
    }
  }
}
