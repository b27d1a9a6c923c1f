// Starts the adapter in several configurations without JPA, and prints the results for run.sh.
package com.example.shop;

import com.example.shop.JobqWorker.Handler;
import com.example.shop.JobqWorker.Job;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.jackson.autoconfigure.JacksonAutoConfiguration;
import org.springframework.boot.jdbc.autoconfigure.*;
import org.springframework.boot.transaction.autoconfigure.TransactionAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.annotation.*;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.*;

public class Setups {
	private static final String QUEUES = "jobq.queues=setups";

	@ImportAutoConfiguration({DataSourceAutoConfiguration.class, JacksonAutoConfiguration.class,
		DataSourceTransactionManagerAutoConfiguration.class, JdbcClientAutoConfiguration.class,
		JdbcTemplateAutoConfiguration.class, TransactionAutoConfiguration.class})
	@Import({Jobq.class, JobqWorker.class})
	static class Base {
		@TransactionalEventListener
		void afterCommit(Runnable event) {
			event.run();
		}
	}

	static class Plain implements Handler {
		@Override @Transactional(rollbackFor = Exception.class) public void run(Job job) {}
	}

	static class Asynchronous implements Handler {
		@Override @Async public void run(Job job) {}
	}

	@Transactional(propagation = Propagation.REQUIRES_NEW)
	static class Separate implements Handler {
		@Override public void run(Job job) {}
	}

	static class Isolated implements Handler {
		@Override @Transactional(isolation = Isolation.SERIALIZABLE) public void run(Job job) {}
	}

	static class OtherManager {
		@Bean JdbcTransactionManager transactionManager(DataSource source) {
			return new JdbcTransactionManager(new DelegatingDataSource(source));
		}
	}

	static void report(String name, Runnable trial) {
		try {
			trial.run();
			System.out.println(name + ": accepted");
		} catch (RuntimeException e) {
			var cause = NestedExceptionUtils.getMostSpecificCause(e);
			System.out.println(name + ": " + cause.getMessage());
		}
	}

	static void with(Class<?> bean, Consumer<ConfigurableApplicationContext> trial,
			String... properties) {
		try (var context = new SpringApplicationBuilder(Base.class, bean)
				.web(WebApplicationType.NONE).properties(properties).run()) {
			trial.accept(context);
		}
	}

	static void starts(String name, String... properties) {
		with(Plain.class, context -> System.out.println(name + ": "
			+ (context.getBeanProvider(JobqWorker.class).stream().anyMatch(JobqWorker::isRunning)
				? "runs" : "rests")), properties);
	}

	static void enqueue(String name, ConfigurableApplicationContext context) {
		report(name, () -> context.getBean(Jobq.class).enqueue("setups", name, 1, null));
	}

	static void enqueueLate(ConfigurableApplicationContext context) {
		context.getBean(TransactionTemplate.class).executeWithoutResult(status -> {
			context.getBean(JdbcClient.class).sql("SELECT 1").query().singleValue();
			context.publishEvent((Runnable) () -> enqueue("listener", context));
			TransactionSynchronizationManager.registerSynchronization(
				new TransactionSynchronization() {
					@Override public void beforeCommit(boolean readOnly) {
						enqueue("beforeCommit", context);
					}

					@Override public void afterCommit() {
						enqueue("afterCommit", context);
					}
				});
		});
	}

	public static void main(String[] args) {
		starts("list", "jobq.queues[0]=setups");
		starts("empty", "jobq.queues=");
		starts("test", QUEUES,
			"org.springframework.boot.test.context.SpringBootTestContextBootstrapper=true");
		for (var handler : new Class<?>[] {Asynchronous.class, Separate.class, Isolated.class})
			report(handler.getSimpleName(), () -> with(handler, context -> {}, QUEUES));
		with(OtherManager.class, context -> enqueue("manager", context));
		with(Plain.class, Setups::enqueueLate);
	}
}
