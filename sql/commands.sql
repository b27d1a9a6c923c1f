-- Defining SQL commands. The TAP tests run them.
\i sql/include/setup.sql

BEGIN;
\set ON_ERROR_ROLLBACK on

-- Bad input is rejected when the command is defined, and leaves nothing behind.
SELECT jobq.enqueue_sql(NULL);
SELECT jobq.enqueue_sql(' -- nothing');
SELECT jobq.enqueue_sql('VACUM t');
SELECT jobq.enqueue_sql('ANALYZE t; VACUUM t');
SELECT jobq.enqueue_sql('COPY t FROM STDIN');
SELECT jobq.enqueue_sql(repeat(' ', 2000000) || 'SELECT');
SELECT jobq.enqueue_sql('SELECT', max_attempts => -1);
SELECT jobq.schedule_sql('', '@daily', 'SELECT');
SELECT jobq.schedule_sql(repeat('x', 125), '@daily', 'SELECT');
SELECT jobq.schedule_sql('nightly', 'SELECT 1', '@daily');
SELECT jobq.schedule_sql('nightly', 'at night', 'SELECT');
SELECT jobq.schedule_sql('nightly', '@daily', 'SELECT', missed => 'all');
SELECT count(*) FROM jobq.queues WHERE queue LIKE 'sql%';

-- schedule() and schedule_sql() refuse each other's names.
SELECT jobq.create_queue('mail'), jobq.schedule('digest', '@yearly', 'mail') IS NOT NULL;
SELECT jobq.schedule_sql('digest', '@yearly', 'SELECT');
SELECT jobq.schedule_sql('nightly', '@yearly', 'SELECT 1') IS NOT NULL;
SELECT jobq.schedule('nightly', '@yearly', 'mail');
SELECT jobq.create_queue('sql.plain');
SELECT jobq.schedule_sql('plain', '@yearly', 'SELECT');

-- Redeclaring replaces the command, unless on_conflict keeps it. It keeps timezone and enabled.
SELECT jobq.schedule_sql('nightly', '@yearly', 'SELECT 1', timezone => 'Asia/Tokyo', enabled => false);
SELECT jobq.schedule_sql('nightly', '@yearly', 'SELECT 2');
SELECT jobq.schedule_sql('nightly', '@yearly', 'SELECT 3', on_conflict => 'keep');
SELECT name, queue, command, search_path, timezone, state FROM jobq.schedules ORDER BY name;
SELECT jobq.schedule('vacuum', '0 3 * * *', 'VACUUM');

-- A new queue keeps 90 days, but only a day of completed runs if there are many.
SELECT FROM jobq.schedule_sql('often', '30 seconds', 'SELECT', enabled => false, missed => 'skip');
SELECT FROM jobq.schedule_sql('often', '30 seconds', 'SELECT 1');
SELECT name, missed, keep_completed, keep_dead FROM jobq.schedules JOIN jobq.queues USING (queue)
WHERE runs_commands ORDER BY 1;

-- alter_schedule() changes only the timing, of any schedule.
SELECT jobq.alter_schedule('digest');
SELECT jobq.alter_schedule('missing', '@daily');
SELECT jobq.alter_schedule('digest', 'at night');
SELECT jobq.alter_schedule('digest', 'at 2001-01-01 10:00');
SELECT jobq.alter_schedule('digest', 'at 2099-01-01 10:00') = '2099-01-01 10:00 UTC' AS moved;
SELECT jobq.alter_schedule('digest', timezone => '+02:00') = '2099-01-01 08:00 UTC' AS moved;
SELECT jobq.alter_schedule('nightly', '@daily');
SELECT name, cron, next_run_at IS NOT NULL AS active, last_run FROM jobq.schedule_status;

-- A command that has the key keeps its text.
SELECT jobq.enqueue_sql('SELECT 1', unique_key => 'k') AS first \gset
SELECT jobq.enqueue_sql('SELECT 2', unique_key => 'k') = :first AS same;
SELECT command FROM jobq.commands;

-- These calls succeed, but may not do what the caller expects.
SET LOCAL search_path = "$user", later, public;
SELECT FROM jobq.enqueue_sql('SELECT');
RESET search_path;
SELECT FROM jobq.alter_queue('sql.nightly', concurrency => 2), jobq.pause_queue('sql.often');
SELECT FROM jobq.unschedule('often');
SELECT FROM jobq.schedule_sql('often', '@yearly', 'SELECT');

-- Only the server runs a command queue's jobs.
SELECT * FROM jobq.dequeue('sql.nightly');
SELECT jobq.set_handler('sql.nightly', 'now()');
SELECT jobq.schedule('second', '@yearly', 'sql.nightly');
SELECT jobq.alter_queue('mail', dead_letter_queue => 'sql.nightly');
ROLLBACK;
