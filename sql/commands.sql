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

-- Only the server runs a command queue's jobs.
SELECT * FROM jobq.dequeue('sql.nightly');
SELECT jobq.set_handler('sql.nightly', 'now()');
SELECT jobq.schedule('second', '@yearly', 'sql.nightly');
SELECT jobq.alter_queue('mail', dead_letter_queue => 'sql.nightly');
ROLLBACK;
