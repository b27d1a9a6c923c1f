import module java.sql;

/**
 * Processes jobs from a queue until SIGTERM. Usage: java Worker QUEUE. Connection settings come
 * from PGHOST, PGPORT, PGDATABASE, PGUSER and PGPASSWORD.
 */
public class Worker {
	private static volatile boolean stopping = false;

	/** The job handler. Its writes commit with the job's completion, so they apply exactly once. */
	private static void handle(Connection conn, String to) throws SQLException {
		if (to == null) throw new IllegalArgumentException("no address");
		try (PreparedStatement insert = conn.prepareStatement(
				"INSERT INTO mail_sent (address) VALUES (?)")) {
			insert.setString(1, to);
			insert.execute();
		}
	}

	private static void run(Connection conn, long job, long token, String to) throws SQLException {
		try {
			conn.setAutoCommit(false);
			handle(conn, to);
			try (PreparedStatement complete = conn.prepareStatement(
					"SELECT jobq.complete(?, ?, jsonb_build_object('sent', ?))")) {
				complete.setLong(1, job);
				complete.setLong(2, token);
				complete.setString(3, to);
				complete.execute();
			}
			conn.commit();
			conn.setAutoCommit(true);
		} catch (Exception e) {
			conn.rollback();
			conn.setAutoCommit(true);
			// If the lease was lost (JQ001 in getSQLState()), the status is "lost".
			try (PreparedStatement fail = conn.prepareStatement(
					"SELECT status FROM jobq.fail_many(?, ?, ?)")) {
				fail.setArray(1, conn.createArrayOf("bigint", new Long[] { job }));
				fail.setArray(2, conn.createArrayOf("bigint", new Long[] { token }));
				fail.setString(3, e.toString());
				ResultSet status = fail.executeQuery();
				status.next();
				System.err.println("job " + job + ": " + status.getString(1) + ": " + e);
			}
		}
	}

	private static void work(Connection conn, String queue) throws SQLException {
		try (PreparedStatement dequeue = conn.prepareStatement(
				"SELECT job_id, token, payload ->> 'to'"
				+ " FROM jobq.dequeue(?, worker => 'java')");
				PreparedStatement wait = conn.prepareStatement("CALL jobq.wait(ARRAY[?], '2 s')")) {
			dequeue.setString(1, queue);
			wait.setString(1, queue);
			while (!stopping) {
				ResultSet job = dequeue.executeQuery();
				if (job.next()) run(conn, job.getLong(1), job.getLong(2), job.getString(3));
				else wait.execute();
			}
		}
	}

	public static void main(String[] args) throws SQLException {
		Thread main = Thread.currentThread();
		Runtime.getRuntime().addShutdownHook(new Thread(() -> {
			stopping = true;
			try {
				main.join();
			} catch (InterruptedException e) {
				main.interrupt();
			}
		}));
		// Disable prepared statements, for compatibility with connection poolers.
		String url = "jdbc:postgresql://" + System.getenv("PGHOST") + ":" + System.getenv("PGPORT")
			+ "/" + System.getenv("PGDATABASE") + "?prepareThreshold=0";
		try (Connection conn = DriverManager.getConnection(
				url, System.getenv("PGUSER"), System.getenv("PGPASSWORD"))) {
			work(conn, args[0]);
		}
	}
}
