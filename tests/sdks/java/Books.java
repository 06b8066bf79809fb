package shop;

import io.micrometer.core.instrument.MeterRegistry;
import jakarta.persistence.*;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionTemplate;
import rdq.*;
import rdq.spring.*;

/** Submits in, after and without a commit of JPA, and books each task in its own transaction. */
@SpringBootApplication
public class Books {
  static final TaskType<Integer> BOOK = TaskType.of("books", "book", Integer.class);

  @Entity(name = "orders")
  public static class Entry {
    @Id int id;
  }

  @PersistenceContext EntityManager entities;
  @Autowired Rdq rdq;

  @Bean
  static JsonCodec codec() {
    return JsonCodec.of(value -> value.toString().getBytes(), (json, type) -> Integer.valueOf(new String(json)));
  }

  @TransactionalEventListener
  public void submit(Integer id) {
    rdq.submit(BOOK.with(id));
  }

  @RdqHandler(queue = "books", name = "book", transactional = true)
  public void book(Integer id) {
    var entry = new Entry();
    entry.id = id;
    entities.persist(entry);
    if (id == 13) {
      entities.flush();
      throw new IllegalStateException("thirteen is unlucky");
    }
  }

  public static void main(String[] args) throws Exception {
    try (var context = SpringApplication.run(Books.class, args)) {
      var books = context.getBean(Books.class);
      var transactions = context.getBean(TransactionTemplate.class);
      transactions.executeWithoutResult(status -> {
        books.submit(1);
        context.publishEvent(2);
      });
      transactions.executeWithoutResult(status -> {
        books.submit(3);
        status.setRollbackOnly();
      });
      books.submit(13);
      context.getBean(RdqWorker.class).runUntilIdle();
      System.out.println("retries: " + context.getBean(MeterRegistry.class).get("rdq.retries").counter().count());
    }
  }
}
