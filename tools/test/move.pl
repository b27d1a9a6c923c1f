# Under load, move half the shards to a second server and the rest to a third. Clients may have to
# wait, but must see no errors. One of the two PgBouncers is on a simulated remote host.
use strict;
use warnings;

use Routers;
use Jobq;
use Pooler;
use PostgreSQL::Test::Utils;
use Test::More;

need_pgbouncer();
need_python();
my $conf = "jobq.rescan_interval = 1s\nmax_connections = 200\n";
my $old = jobq_node('old', conf => $conf, init => [ allows_streaming => 1 ]);
need_extension('plproxy', $old);

create_shards(($old) x 4);
# check() accepts a non-superuser owner only if PgBouncer sets the search_path.
$old->safe_psql('postgres', 'CREATE ROLE mallory; ALTER DATABASE p0 OWNER TO mallory');
# Plant a hostile database name, and a function that shadows a built-in.
$old->safe_psql(
	'postgres',
	qq{CREATE DATABASE a; CREATE DATABASE "a"" IS_TEMPLATE false;ALTER ROLE mallory SUPERUSER;--";
		CREATE FUNCTION public.pg_control_system() RETURNS int RETURN 1;
		ALTER DATABASE postgres SET search_path = public, pg_catalog});
passwords_needed($old);
$old->backup('copy');
my @standby = map { PostgreSQL::Test::Cluster->new($_) } 'new', 'third';
for my $node (@standby)
{
	my $name = $node->name;
	$old->safe_psql('postgres', "SELECT pg_create_physical_replication_slot('$name')");
	$node->init_from_backup($old, 'copy', has_streaming => 1);
	$node->append_conf('postgresql.conf', "primary_slot_name = '$name'\n");
	$node->start;
}
my ($new, $third) = @standby;

my @router = map { jobq_node("router$_", preload => '', conf => "max_connections = 100\n") } 1, 2;
my @ini = map { set_up_router($_, ($old) x 4) } @router;
# jobq-move must add the port if an entry has none. PgBouncer does not reload the file until the
# shard moves.
my $text = slurp_file($ini[1]);
ok($text =~ s/^(p3 = host=\S+) port=\d+/$1/m, "the port is removed from p3's PgBouncer entry");
unlink $ini[1];
append_to_file($ini[1], $text);

# A fake ssh simulates the remote host.
my $bin = PostgreSQL::Test::Utils::tempdir();
append_to_file("$bin/ssh", <<"SH");
#!/bin/sh
[ "\$1" = router2 ] || exit 255
shift
case \$* in *"lead; resume") [ ! -e $bin/broken ] || exit 255 ;; esac
exec sh -c "\$*"
SH
chmod 0755, "$bin/ssh";
local $ENV{PATH} = "$bin:$ENV{PATH}";

start_load('load/4', @router);

my @from = ('-f', $old->connstr('postgres'));

sub move
{
	my ($to, @shards) = @_;
	return [
		$old->installed_command('jobq-move'),
		@from, '-t', $to->connstr('postgres'),
		'-b', $ini[0], '-b', "router2:$ini[1]", @shards
	];
}

# Sets synchronous_standby_names, and waits for it to take effect.
sub standbys
{
	my ($node, $value, $becomes) = @_;
	$node->safe_psql('postgres', "ALTER SYSTEM SET synchronous_standby_names = '$value'");
	$node->reload;
	return poll_until("synchronous_standby_names = '$value'", $becomes, node => $node);
}

continues_ok($old, "p$_") for 0 .. 3;
command_fails_like(
	move($new, 'p2', 'p9'),
	qr/database p9 does not exist/,
	'an unknown shard is rejected');
standbys($old, 'new', q{SELECT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')});
command_fails_like(
	move($new, 'p1'),
	qr/Remove new from synchronous_standby_names/,
	'a target that is a synchronous standby is rejected');
standbys($old, '',
	q{SELECT NOT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')});
standbys($new, 'third', q{SELECT current_setting('synchronous_standby_names') = 'third'});
command_fails_like(
	move($new, 'p1'),
	qr/would wait for a synchronous standby/,
	'a target that would wait for its own synchronous standby is rejected');
standbys($new, '', q{SELECT current_setting('synchronous_standby_names') = ''});
{
	# Patroni's connections use this application name.
	local $ENV{PGAPPNAME} = 'Patroni heartbeat';
	command_fails_like(
		move($new, 'p1'),
		qr/Use -p .* Patroni/,
		'a target managed by Patroni is rejected without -p');
}
command_fails_like(
	move($new, 'p1'),
	qr/jobs in database postgres would run on both/,
	'a move is rejected if jobs would run on both servers');
$old->safe_psql('postgres', 'DROP EXTENSION jobq');
command_fails_like(
	move($new, '-p', 'false', 'p1'),
	qr/promotion command failed: false.*remain on the old server/s,
	'a failed promotion rolls back the move');
continues_ok($old, "p$_") for 1, 2;

# Simulate Ctrl-C in "jobq-move ... 2>&1 | tee log" while clients are paused. The cleanup has to
# work with a broken pipe as stderr.
my $closed =
  q{SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database WHERE NOT datallowconn AND datname LIKE 'p%'};
$new->safe_psql('postgres', 'SELECT pg_wal_replay_pause()');
command_fails(
	[
		'bash', '-c', 'set -o pipefail; timeout -s INT 6 "$@" 2>&1 | true',
		'bash', @{ move($new, 'p1') }
	],
	'Ctrl-C aborts a move');
$new->safe_psql('postgres', 'SELECT pg_wal_replay_resume()');
is($old->safe_psql('postgres', $closed), '', 'the shard accepts connections again after Ctrl-C');
continues_ok($old, 'p1');

# This command promotes the server, but then reports failure.
my $promote = "psql -XAtqc 'SELECT pg_promote()' -d '" . $new->connstr('postgres') . "'; false";
command_ok(move($new, '-p', $promote, 'p1', 'p3'), 'half the shards are moved');
continues_ok($old, "p$_") for 0, 2;
continues_ok($new, "p$_") for 1, 3;
is($old->safe_psql('postgres', $closed),
	'p1 p3', 'the moved shards reject connections on the old server');
is($new->safe_psql('postgres', $closed),
	'p0 p2', 'the unmoved shards reject connections on the new server');
is( $new->safe_psql(
		'postgres', q{SELECT count(*) FROM pg_database WHERE datallowconn AND datname LIKE 'a%'}),
	0,
	'databases with hostile names also reject connections on the new server');
is($new->safe_psql('postgres', q{SELECT rolsuper FROM pg_roles WHERE rolname = 'mallory'}),
	'f', 'a database name cannot inject SQL');
append_to_file("$bin/broken", '');
command_fails_like(
	move($third),
	qr/rerun this command with -l instead of -f, for shards p0 p2/,
	'an unreachable PgBouncer fails the move with recovery instructions');
unlink "$bin/broken";
@from = ('-l');
command_ok(move($third, 'p0', 'p2'), 'rerunning with -l finishes the move');
continues_ok($third, "p$_") for 0, 2;
continues_ok($new, "p$_") for 1, 3;
is($old->safe_psql('postgres', $closed),
	'p0 p1 p2 p3', 'all shards reject connections on the old server');
is($old->safe_psql('postgres', 'SELECT count(*) FROM pg_replication_slots'),
	0, 'no replication slots are left on the old server');

my $load = finish_load_ok();
is($load->{errors}, 0, 'no client saw an error during the moves') or diag($load->{messages});
verify_ok($third, "verify() passes in p$_", "p$_") for 0, 2;
verify_ok($new, "verify() passes in p$_", "p$_") for 1, 3;
done_testing();
