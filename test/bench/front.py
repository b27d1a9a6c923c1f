"""The measurements of front.sh: front.py JOBS FOLDER PORT...; the first port is the front's."""
import contextlib
import glob
import os
import re
import statistics
import subprocess
import sys
import threading
import time

import psycopg2

JOBS, FOLDER, PORTS = int(sys.argv[1]), sys.argv[2], sys.argv[3:]
PARTITIONS, SPREAD, BATCH, CLIENTS = 16, 12, 100, 4
PAYLOADS = '[%s]' % ', '.join('{"order": %d, "mail": "somebody@example.org"}' % n for n in range(BATCH))
TICK = os.sysconf('SC_CLK_TCK')
# The life of jobs, for pgbench. It reads of each job what a worker needs.
IN_BATCHES = r"""
SELECT * FROM jobq.enqueue_many('near', :payloads);
SELECT array_agg(job_id) AS ids, array_agg(token) AS tokens, array_agg(name) AS names, string_agg(payload::text, ',') AS taken,
	array_agg(attempt) AS attempts, array_agg(group_key) AS keys, array_agg(lease_until) AS ends FROM jobq.dequeue('near', %d) \gset
SELECT * FROM jobq.complete_many(:ids, :tokens);
""" % BATCH
ONE_BY_ONE = r"""
SELECT jobq.enqueue('near');
SELECT job_id, token, payload FROM jobq.dequeue('near') \gset
SELECT jobq.complete(:job_id, :token);
"""


def connect(port, db='postgres'):
	conn = psycopg2.connect(host=FOLDER, port=port, dbname=db, user='postgres')
	conn.autocommit = True
	return conn.cursor()


def run(port, sql, db='postgres'):
	cur = connect(port, db)
	cur.execute(sql)
	return cur.fetchall() if cur.description else []


def processes(n):
	"""The pid of each process of a server, with its ticks. Those of the postmaster include its children that have ended."""
	postmaster = open('%s/server%d/postmaster.pid' % (FOLDER, n)).readline().strip()
	for path in glob.glob('/proc/[0-9]*/stat'):
		try:
			fields = open(path).read().rpartition(')')[2].split()
		except OSError:
			continue
		pid = path.split('/')[2]
		if postmaster in (pid, fields[1]):
			yield int(pid), sum(map(int, fields[11:15]))


def cpu_seconds(n):
	return sum(ticks for _, ticks in processes(n)) / TICK


def cost(n):
	wal, flushes = run(PORTS[n], 'SELECT wal_bytes, wal_sync FROM pg_stat_wal')[0]
	return cpu_seconds(n), float(wal), flushes


def place(servers):
	"""New partitions, those of the queue load/12 in turn on so many servers."""
	first = run(PORTS[0], "SELECT jobq_front.place('load/%d')" % SPREAD)[0][0] if run(PORTS[0], 'SELECT jobq_front.partitions()')[0][0] else list(range(SPREAD))
	at = [1 + (first.index(p) if p in first else p) % servers for p in range(PARTITIONS)]
	for p in range(PARTITIONS):
		for n in range(1, len(PORTS)):
			run(PORTS[n], 'DROP DATABASE IF EXISTS p%d WITH (FORCE)' % p)
		run(PORTS[at[p]], 'CREATE DATABASE p%d' % p)
		run(PORTS[at[p]], 'CREATE EXTENSION jobq; SELECT jobq.set_partition(%d)' % p, 'p%d' % p)
	run(PORTS[0], 'SELECT jobq_front.set_partitions(ARRAY[%s])' % ', '.join("'host=%s port=%s dbname=p%d'" % (FOLDER, PORTS[at[p]], p) for p in range(PARTITIONS)))


def work(cur, queue, jobs):
	"""Enqueues, takes and completes jobs by batches."""
	left = jobs
	while left > 0:
		cur.execute('SELECT count(*) FROM jobq.enqueue_many(%s, %s)', (queue, PAYLOADS))
		cur.execute('SELECT job_id, token, name, payload::text, attempt, group_key, lease_until FROM jobq.dequeue(%s, %s)', (queue, BATCH))
		taken = cur.fetchall()
		if taken:
			cur.execute("SELECT job_id, status FROM jobq.complete_many(%s::bigint[], %s::bigint[])", ([j[0] for j in taken], [j[1] for j in taken]))
			left -= sum(status == 'ok' for _, status in cur.fetchall())


def medians(rows):
	return [statistics.median(column) for column in zip(*rows)]


def load(n):
	"""Runs the jobs on so many servers, and returns what they have cost the front and each server."""
	place(n)
	run(PORTS[0], "SELECT jobq.create_queue('load/%d', keep_completed => '0')" % SPREAD)
	for cur in [connect(PORTS[0])]:
		work(cur, 'load/%d' % SPREAD, 5000)
	before = [cost(i) for i in range(n + 1)]
	threads = [threading.Thread(target=work, args=(connect(PORTS[0]), 'load/%d' % SPREAD, JOBS // CLIENTS)) for _ in range(CLIENTS)]
	for t in threads:
		t.start()
	for t in threads:
		t.join()
	time.sleep(1)		# statistics of the WAL come late
	return [[b - a for a, b in zip(old, cost(i))] for i, old in enumerate(before)]


def servers():
	turns = [{n: load(n) for n in (1, 2, 3)} for _ in range(3)]
	alone = None
	print('%-9s%-8s%12s%12s%14s%12s' % ('servers', 'server', 'cpu us/job', 'wal B/job', 'flushes/1000', 'speed-up'))
	for n in (1, 2, 3):
		spent = [medians(rounds) for rounds in zip(*(turn[n] for turn in turns))]
		busiest = max(s[0] for s in spent[1:])
		alone = alone or busiest
		for i, (cpu, wal, flushes) in enumerate(spent):
			print('%-9d%-8s%12.1f%12.0f%14.1f%12s' % (n, i or 'front', 1e6 * cpu / JOBS, wal / JOBS, 1000 * flushes / JOBS,
				'%.2f' % (alone / cpu) if i and cpu == busiest else ''), flush=True)


def create_bare(server, p):
	"""A database on the front whose functions are PL/Proxy and nothing else. No front can be faster."""
	run(PORTS[0], 'CREATE DATABASE bare')
	run(PORTS[0], 'CREATE EXTENSION plproxy; CREATE SCHEMA jobq', 'bare')
	for signature in run(PORTS[0], """SELECT proname, pg_get_function_arguments(oid), pg_get_function_result(oid) FROM pg_proc
			WHERE pronamespace = 'jobq'::regnamespace AND proname ~ '^(enqueue|dequeue|complete)(_many)?$'"""):
		run(PORTS[0], "CREATE FUNCTION jobq.%s(%s) RETURNS %s LANGUAGE plproxy AS $$ CONNECT 'host=%s port=%s dbname=p%d'; $$"
			% (*signature, FOLDER, PORTS[server], p), 'bare')


def pgbench(script, clients, rounds, port, db):
	"""Runs a script so often with each client, and returns the rounds per second."""
	out = subprocess.run(['pgbench', '-n', '-M', 'extended', '-f', '-', '-c', str(clients), '-t', str(rounds),
		'-D', 'payloads=' + PAYLOADS, '-h', FOLDER, '-p', port, db], input=script, stdout=subprocess.PIPE, text=True, check=True).stdout
	return float(re.search(r'tps = ([\d.]+)', out)[1])


def clients():
	"""The same jobs in turns directly, through the front, and through PL/Proxy alone."""
	run(PORTS[0], "SELECT jobq.create_queue('near')")
	p = run(PORTS[0], "SELECT (jobq_front.place('near'))[1]")[0][0]
	server = next(n for n in range(1, len(PORTS)) if run(PORTS[n], "SELECT 1 FROM pg_database WHERE datname = 'p%d'" % p))
	create_bare(server, p)
	ways = {'directly': (PORTS[server], 'p%d' % p), 'front': (PORTS[0], 'postgres'), 'PL/Proxy': (PORTS[0], 'bare')}
	# A stock of jobs, so that each dequeue gets as many as it asks for.
	run(PORTS[0], "SELECT jobq.enqueue('near') FROM generate_series(1, %d)" % (8 * BATCH))
	# The partition has a processor to itself, as if it had its own machine. The front and the clients share the others.
	own, *others = sorted(os.sched_getaffinity(0))
	os.sched_setaffinity(0, others)
	for n, processors in ((server, [own]), (0, others)):
		for pid, _ in processes(n):
			with contextlib.suppress(ProcessLookupError):
				os.sched_setaffinity(pid, processors)
	print('\n%-7s%-9s%-10s%9s%8s%19s%15s' % ('batch', 'clients', 'way', 'jobs/s', 'ratio', 'partition us/job', 'front us/job'))
	for batch, script, rounds in ((BATCH, IN_BATCHES, JOBS // 150), (1, ONE_BY_ONE, JOBS // 50)):
		for count in (1, 8):
			each = max(1, rounds // count)
			seen = {way: [] for way in ways}
			for _ in range(5):
				for way, address in ways.items():
					before = {n: cpu_seconds(n) for n in (server, 0)}
					rate = batch * pgbench(script, count, each, *address)
					seen[way].append([rate] + [1e6 * (cpu_seconds(n) - old) / (batch * count * each) for n, old in before.items()])
			for way, rows in seen.items():
				rate, partition, front = medians(rows)
				print('%-7d%-9d%-10s%9.0f%8.2f%19.1f%15.1f' % (batch, count, way, rate, rate / medians(seen['directly'])[0], partition, front), flush=True)


run(PORTS[0], 'CREATE SCHEMA jobq; CREATE EXTENSION jobq_front SCHEMA jobq CASCADE')
servers()
clients()
