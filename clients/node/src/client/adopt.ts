import { checkConnection, queryRows, type Connection } from '../db/database';
import { checkArgumentCount } from '../db/values';

/**
 * Allows jobs to run in a restored or cloned database. No jobs run there until you call this.
 *
 * **Never call this at application startup.** A staging copy of your production database would then
 * run production's jobs a second time. Call it only in a deliberate restore, once the original
 * database has stopped.
 *
 * Fails with SQLSTATE 42501 unless your role is a superuser or owns the database.
 *
 * @param db - A connection to the copy.
 */
export async function adopt(db: Connection): Promise<void> {
	checkArgumentCount('adopt', arguments.length, 1);
	checkConnection(db);
	await queryRows(db, 'SELECT jobq.adopt()::text', []);
}
