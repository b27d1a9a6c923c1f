# Follows the setup and recovery steps in doc/operations/managed-postgresql.md, using the page's own
# code. After each disaster, the jobq server must have every committed job exactly once.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

my $page = 'doc/operations/managed-postgresql.md';
my $managed =
  jobq_node('managed', preload => '', extension => 0, init => [ allows_streaming => 'logical' ]);
$node = jobq_node(
	'main',
	init => [ allows_streaming => 1, extra => [ '--encoding=LATIN1', '--locale=C' ] ],
	initdb => 1,
	conf => "wal_retrieve_retry_interval = 100ms\n");

# Returns the page's block that contains $text, with our address in place of its example's. Further
# arguments are conditions for blocks.sh.
sub block
{
	my ($text, @conditions) = @_;
	my ($code, $error) =
	  run_command([ 'bash', 'test/lib/blocks.sh', $page, "text=$text", 'after=\f', @conditions ]);
	my @found = split /\f/, $code;
	die "the page has @{[ scalar @found ]} blocks with $text: $error" unless @found == 1;
	my $address = sprintf('host=%s port=%d', $managed->host, $managed->port);
	return $found[0] =~ s/host=app\.example\.org/$address/r;
}

# Runs statements in the managed database, by default as its owner, who is not a superuser.
sub managed
{
	my ($statements, $role) = @_;
	return $managed->safe_psql('app', $statements, extra_params => [ '-U', $role // 'owner' ]);
}

sub receive { return sql(block('jobq.receive_outbox')); }
sub publish { return managed(block('jobq.publish_outbox')); }

my $sent = 0;

# Commits one job per transaction. Their payloads count from 1.
sub enqueue
{
	my ($count) = @_;
	managed(join('', map { "SELECT jobq.enqueue('email', '@{[ ++$sent ]}');" } 1 .. $count), 'web');
	return;
}

sub all_arrive
{
	my ($name, $server) = @_;
	local $Test::Builder::Level = $Test::Builder::Level + 1;
	return becomes(
		"SELECT array_agg(payload::int ORDER BY payload) = ARRAY(SELECT generate_series(1, $sent))
			FROM jobq.jobs",
		$name,
		node => $server);
}

sub problems
{
	return sql(q{SELECT kind, severity, message FROM jobq.problems() WHERE kind ~ 'outbox'});
}

# Returns a running copy of the jobq server. The options are those of init_from_backup().
sub copy
{
	my ($name, $conf, @options) = @_;
	my $copy = PostgreSQL::Test::Cluster->new($name);
	$node->backup($name);
	$copy->init_from_backup($node, $name, @options);
	$copy->append_conf('postgresql.conf', "synchronous_standby_names = ''\n$conf");
	$copy->start;
	return $copy;
}

# Crashes the jobq server, and replaces it with a standby that is stopped.
sub fail_over
{
	my ($standby) = @_;
	close_sessions();
	$node->stop('immediate');
	$standby->start;
	$standby->promote;
	$node = $standby;
	return;
}

# Returns a query that tells whether the jobq server has confirmed everything committed so far.
sub confirmed
{
	my $lsn = managed('SELECT pg_current_wal_lsn()');
	return "SELECT confirmed_flush_lsn >= '$lsn' FROM pg_replication_slots";
}

sub drop_slot
{
	my ($statements) = @_;
	return poll_until(
		'the slot is dropped',
		sub {
			return eval { managed($statements); 1 };
		});
}

subtest 'setup' => sub {
	my $superuser = $managed->safe_psql('postgres', 'SELECT current_user');
	$managed->safe_psql('postgres',
		'CREATE ROLE web LOGIN; CREATE ROLE owner LOGIN REPLICATION; CREATE DATABASE app OWNER owner'
	);
	local $ENV{PGUSER} = 'owner';
	$managed->command_ok([ 'sh', '-c', block('jobq-outbox.sql') ], 'the outbox is installed');
	delete $ENV{PGUSER};
	managed(block('CREATE ROLE jobq_receiver'), $superuser);
	sql(block('CREATE ROLE shop'));
	enqueue(1);
	receive();
	publish();
	enqueue(1);
	all_arrive('jobs from before and after the setup arrive');
	is(problems(), '', 'there are no problems');
};

subtest 'failover to an asynchronous standby' => sub {
	my $standby = copy('asynchronous', '', has_streaming => 1);
	is( sql(q{SELECT count(*) FROM jobq.problems() WHERE kind = 'outbox_incomplete'}, 'postgres',
			$standby),
		0,
		'a standby misses no jobs');
	$standby->stop;
	enqueue(20);
	poll_until('the jobs are confirmed', confirmed(), node => $managed);
	fail_over($standby);
	enqueue(1);
	becomes('SELECT count(*) = 3 FROM jobq.jobs', 'new jobs arrive, but 20 are missing');
	like(
		problems(),
		qr/^outbox_incomplete\|critical\|.*jobq.publish_outbox\('jobq_outbox'\)/,
		'problems() asks for a resend');
	receive();
	like(problems(), qr/^outbox_incomplete\|critical/m, 'a new subscription is not enough');
	publish();
	all_arrive('a resend delivers them');
	is(problems(), '', 'the problem is gone');
};

subtest 'failover to a synchronous standby that was added later' => sub {
	my $standby = copy('synchronous', '', has_streaming => 1);
	configure("synchronous_standby_names = '*'\n");
	poll_until('the standby is synchronous',
		q{SELECT sync_state = 'sync' FROM pg_stat_replication});
	enqueue(1);
	all_arrive('the standby gets a job', $standby);
	$standby->stop;
	enqueue(20);
	my $confirmed = confirmed();
	becomes(
		q{SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type ~ 'logical'},
		'the subscription waits for the standby');
	is(managed($confirmed), 'f', 'it does not confirm the jobs');
	my $waiter = q{SELECT pid FROM pg_stat_activity
		WHERE wait_event = 'SyncRep' AND backend_type ~ 'logical'};
	for my $interrupt ('pg_cancel_backend', 'pg_terminate_backend', 'restart')
	{
		my $pid = sql($waiter);
		close_sessions();
		$interrupt eq 'restart' ? $node->restart : sql("SELECT $interrupt($pid)");
		becomes("SELECT EXISTS ($waiter AND pid <> $pid)", "after $interrupt, a new process waits");
		is(sql('SELECT received_lsn IS NULL FROM pg_stat_subscription'),
			't', 'it has not heard from the sender');
	}
	fail_over($standby);
	all_arrive('all jobs arrive without a resend');
	like(problems(), qr/^outbox_incomplete\|warning\|/, 'problems() only warns');
	publish();
	becomes(sub { problems() eq '' }, 'a resend clears the warning');
};

subtest 'a lost replication slot' => sub {
	close_sessions();
	$node->stop;
	drop_slot(q{SELECT pg_drop_replication_slot('jobq_outbox')});
	enqueue(2);
	$node->start;
	becomes(sub { problems() =~ /^outbox_stalled\|.*receive_outbox.*publish_outbox/ },
		'problems() names both calls');
	receive();
	publish();
	all_arrive('the jobs arrive');
};

subtest 'a copy of the jobq server' => sub {
	my $copy = copy('copy', "jobq.enabled = off\n");
	$copy->safe_psql('postgres', block('DROP SUBSCRIPTION'));
	configure("jobq.enabled = on\n", $copy);
	enqueue(5);
	all_arrive('the original keeps its slot, and gets all jobs');
	is($copy->safe_psql('postgres', 'SELECT count(*) FROM pg_subscription'),
		0, 'the copy has no subscription');
	close_sessions();
	$copy->stop;
};

subtest 'a row that blocks replication' => sub {
	my $log_start = -s $node->logfile;
	my $id = managed(q{SELECT jobq.enqueue('email', to_jsonb(U&'\2603'::text))}, 'web');
	enqueue(2);
	becomes(sub { slurp_file($node->logfile, $log_start) =~ /no equivalent in encoding "LATIN1"/ },
		'the log shows the error');
	sql(block('DISABLE', 'heading=Remove a row that blocks replication'));
	drop_slot(block('pg_drop_replication_slot') =~ s/-42/$id/r);
	receive();
	publish();
	all_arrive('the later jobs arrive');
	is(problems(), '', 'there are no problems');
};

verify_ok($node);
done_testing();
