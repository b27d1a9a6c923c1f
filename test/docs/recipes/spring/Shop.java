// The test application. run.sh appends the example from doc/frameworks/spring-boot.md to this file.
package com.example.shop;

import com.example.shop.JobqWorker.Handler;
import com.example.shop.JobqWorker.Job;
import jakarta.persistence.*;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.web.server.context.WebServerPortFileWriter;
import org.springframework.context.annotation.Bean;
import org.springframework.data.jpa.repository.JpaRepository;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Component;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.*;
import tools.jackson.databind.json.JsonMapper;

@SpringBootApplication
@RestController
public class Shop {
	@Autowired Accounts accounts;
	@Autowired Bank bank;
	@Autowired Book book;
	@Autowired JdbcClient db;
	@Autowired Jobq jobq;
	@Autowired JsonMapper json;
	@Autowired TransactionTemplate transaction;

	public static void main(String[] args) {
		var application = new SpringApplication(Shop.class);
		application.addListeners(new WebServerPortFileWriter("port"));
		application.run(args);
	}

	@PostMapping("/deposit")
	void deposit(@RequestParam long account, @RequestParam boolean commit) {
		transaction.executeWithoutResult(status -> {
			bank.deposit(account, 1);
			if (!commit) status.setRollbackOnly();
		});
	}

	/** Runs outside a transaction, while open-in-view holds a connection for lazy loading. */
	@PostMapping("/enqueue")
	void enqueue(@RequestParam String name, @RequestParam long account, @RequestParam int jobs) {
		accounts.save(new Account(account));
		int booked = accounts.findById(account).orElseThrow().getAmounts().size();
		for (int i = 1; i <= jobs; i++)
			jobq.enqueue("bookings", name, new Booking(account, booked + i), "account-" + account);
	}

	/** Writes the booking, then blocks while the file hold-AMOUNT exists. */
	private void bookAndHold(Job job) throws Exception {
		book.run(job);
		accounts.flush();
		int amount = json.readValue(job.payload(), Booking.class).amount();
		Path hold = Path.of("hold-" + amount);
		if (Files.exists(hold)) System.out.println("holds " + job.name() + " " + amount);
		while (Files.exists(hold)) Thread.sleep(20);
	}

	/** Returns a handler that writes the booking, then injects a fault on the first attempt. */
	private Handler once(Handler trouble) {
		return job -> {
			book.run(job);
			accounts.flush();
			if (job.attempt() == 1) trouble.run(job);
		};
	}

	@Bean Handler step() {
		return this::bookAndHold;
	}

	@Bean Handler locking() {
		return job -> {
			db.sql("SELECT jobq.assert_lease(?, ?)").params(job.id(), job.token()).query().rowSet();
			bookAndHold(job);
		};
	}

	@Bean Handler stubborn() {
		return job -> {
			try {
				bookAndHold(job);
			} catch (InterruptedException e) {
				System.out.println("ignores the interrupt of job " + job.id());
			}
		};
	}

	@Bean Handler checked() {
		return once(job -> { throw new IOException("no\0 luck"); });
	}

	@Bean Handler fatal() {
		return once(job -> { throw new StackOverflowError(); });
	}

	@Bean Handler rollbackOnly() {
		return once(job -> transaction.executeWithoutResult(status -> status.setRollbackOnly()));
	}

	@Bean Handler badFlush() {
		return once(job -> accounts.save(new Account(-1)));
	}

	@Bean Handler badCommit() {
		return once(job -> db.sql("INSERT INTO checked_at_commit VALUES (1), (1)").update());
	}

	/** Fails the job from another session, too late for a heartbeat to notice the lost lease. */
	@Bean Handler late() {
		return once(job -> CompletableFuture.runAsync(() -> transaction.executeWithoutResult(
			status -> db.sql("SELECT jobq.fail(?, ?, 'taken away')").params(job.id(), job.token())
				.query().rowSet())).join());
	}
}

@Entity
class Account {
	@Id long id;
	@ElementCollection @OrderColumn(name = "place") List<Integer> amounts = new ArrayList<>();

	Account() {}

	Account(long id) {
		this.id = id;
	}

	List<Integer> getAmounts() {
		return amounts;
	}
}

interface Accounts extends JpaRepository<Account, Long> {}
