# PostgreSQL 19 can publish ALL SEQUENCES, including jobq's. They may only be replicated to a
# database that also receives jobq's tables.
use strict;
use warnings;

use Jobq;
use PostgreSQL::Test::Utils;
use Test::More;

my $publisher = jobq_node('publisher', init => [ allows_streaming => 'logical' ]);
need(sql('SHOW server_version_num', 'postgres', $publisher) >= 190000, 'PostgreSQL 19');
$node = jobq_node('subscriber', conf => "wal_retrieve_retry_interval = 10ms\n");
my $from = 'CONNECTION $$' . $publisher->connstr('postgres') . '$$ PUBLICATION';
my $orders = 'CREATE TABLE orders (id int PRIMARY KEY)';

$publisher->safe_psql(
	'postgres', qq{$orders;
	SELECT jobq.create_queue('q'), jobq.enqueue('q');
	CREATE PUBLICATION orders FOR TABLE orders;
	CREATE PUBLICATION sequences FOR ALL SEQUENCES;
	CREATE PUBLICATION tables FOR ALL TABLES});
sql("$orders; SELECT jobq.create_queue('own')");
my $last = sql(q{SELECT max(jobq.enqueue('own')) FROM generate_series(1, 1000)});

sub refused_ok
{
	my ($statement, $name) = @_;
	return like((sqlstate_of($node, $statement))[1],
		qr/55000: cannot subscribe to jobq's sequences without its tables.*HINT/s, $name);
}

refused_ok("CREATE SUBSCRIPTION refused $from orders, sequences", 'CREATE SUBSCRIPTION is refused');
$node->safe_psql('postgres', "CREATE SUBSCRIPTION app $from orders");
refused_ok('ALTER SUBSCRIPTION app ADD PUBLICATION sequences', 'ADD PUBLICATION is refused');
sql('ALTER SUBSCRIPTION app ADD PUBLICATION sequences WITH (refresh = false)');
refused_ok('ALTER SUBSCRIPTION app REFRESH PUBLICATION', 'REFRESH PUBLICATION is refused');
sql('ALTER SUBSCRIPTION app REFRESH SEQUENCES; DROP SUBSCRIPTION app');
cmp_ok(sql(q{SELECT jobq.enqueue('own')}), '>', $last, 'the database still accepts its own jobs');
is(sql(q{SELECT count(*) FROM jobq.dequeue('own')}), 1, 'the database still runs its own jobs');
verify_ok($node);

# A migration can bring the sequences along with the tables, or in a second subscription.
my %migrations = (together => ['tables, sequences'], separate => [ 'tables', 'sequences' ]);
for my $db (sort keys %migrations)
{
	my @publications = @{ $migrations{$db} };
	sql("CREATE DATABASE $db");
	sql("CREATE EXTENSION jobq; $orders", $db);
	sql("CREATE SUBSCRIPTION $db$_ $from $publications[$_]", $db) for keys @publications;
	poll_until(
		'the initial sync finishes',
		q{SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel},
		db => $db);
	sql("ALTER SUBSCRIPTION $db$_ DISABLE; DROP SUBSCRIPTION $db$_", $db) for keys @publications;
	sql('SELECT jobq.adopt()', $db);
	is(sql(q{SELECT count(*) FROM jobq.dequeue('q')}, $db), 1, "the migration works ($db)");
	verify_ok($node, undef, $db);
}
server_alive_ok($node);
done_testing();
