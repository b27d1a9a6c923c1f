# Helpers for the TAP tests of schedule_sql() and enqueue_sql().
package JobqCommands;

use strict;
use warnings;

use Exporter 'import';
use Jobq;
use JobqSession;

our @EXPORT = qw(command_user start_command finished outcome_of hurry job_log problem_kinds quoted);

# Returns a string as a SQL literal.
sub quoted
{
	my ($text) = @_;
	return "'" . $text =~ s/'/''/gr . "'";
}

# Creates a role with only the two documented grants, and returns a session that is connected as it.
sub command_user
{
	my ($name) = @_;
	sql(qq{CREATE ROLE $name LOGIN; GRANT USAGE ON SCHEMA jobq TO $name;
		GRANT EXECUTE ON FUNCTION jobq.create_queue TO $name; GRANT CREATE ON SCHEMA public TO $name});
	return JobqSession->new($node, user => $name);
}

# Calls enqueue_sql() in a session, and returns the job ID. $options is a list of SQL arguments.
sub start_command
{
	my ($session, $command, $options) = @_;
	return $session->query(
		'SELECT jobq.enqueue_sql(' . join(', ', quoted($command), $options // ()) . ')');
}

# Waits for a job to finish, and returns "STATE|RESULT", or else "STATE|ERROR".
sub finished
{
	my ($id) = @_;
	poll_until("job $id finishes",
		"SELECT state IN ('completed', 'dead', 'cancelled') FROM jobq.job($id)");
	return sql("SELECT state, coalesce(result #>> '{}', last_error) FROM jobq.job($id)");
}

# Like start_command(), but waits, and returns the same as finished().
sub outcome_of
{
	return finished(start_command(@_));
}

# Starts a job now if it is waiting for a retry, and returns true if it has finished.
sub hurry
{
	my ($id) = @_;
	return sql(
		qq{SELECT (SELECT count(*) FROM jobq.run_now('{$id}') WHERE state = 'delayed') = 0
			AND state IN ('completed', 'dead', 'cancelled') FROM jobq.job($id)}) eq 't';
}

sub job_log
{
	my ($id) = @_;
	return sql("SELECT line #>> '{}' FROM jobq.job_log($id)");
}

# Returns the distinct kinds that problems() reports for a queue, separated by spaces.
sub problem_kinds
{
	my ($queue) = @_;
	return sql(
		"SELECT string_agg(DISTINCT kind, ' ') FROM jobq.problems(min_wait => '0') WHERE queue = '$queue'"
	);
}

1;
