# A persistent psql session, for tests that need concurrent sessions. Works with every supported
# server version.
package JobqSession;

use strict;
use warnings;

use IPC::Run ();
use List::Util qw(min);
use Time::HiRes ();
use PostgreSQL::Test::Utils ();

# Opens a session on a node.
#
#	my $s = JobqSession->new($node, db => 'postgres', user => 'bob', host => '/tmp', port =>
#	6432);
#	                                     on_error_stop => 1 exits at the first error
#	my $rows = $s->query('SELECT 1');    waits for the result; dies on error or timeout
#	my $state = $s->state('SELECT 1');   waits, and returns the SQLSTATE (00000 on success)
#	$s->send('SELECT pg_sleep(1)');      does not wait; can be called repeatedly
#	my $rows = $s->result;               waits for everything sent so far
#	$s->errors                           psql's stderr output since the last call
sub new
{
	my ($class, $node, %opt) = @_;
	my $self = bless { in => '', out => '', err => '', errors => '', sent => 0 }, $class;
	my $host = $opt{host} // $node->host;
	my $port = $opt{port} // $node->port;
	my $user = $opt{user} // '';
	my $con =
		"host=$host port=$port dbname="
	  . ($opt{db} // 'postgres')
	  . ($user ne '' ? " user=$user" : '');
	my $bin = $node->installed_command('psql');

	$self->{psql} =
	  IPC::Run::start([ $bin, '-XAtq', '-d', $con, '-f', '-', '-v', 'VERBOSITY=verbose' ],
		'<', \$self->{in}, '>', \$self->{out}, '2>', \$self->{err});
	$self->send('\set ON_ERROR_STOP on') if $opt{on_error_stop};
	$self->{pid} = $self->query('SELECT pg_backend_pid()') unless $opt{lazy};
	return $self;
}

# Returns the backend's PID.
sub pid { return $_[0]{pid}; }

# Sends statements without waiting for them. psql runs them in order.
sub send
{
	my ($self, $sql) = @_;
	$self->{sent}++;
	$self->{in} .= "$sql\n;\n\\echo done-$self->{sent}\n\\warn done-$self->{sent}\n";
	$self->finished;
	return;
}

# Returns true if all statements have finished or psql has exited. Never blocks.
sub finished
{
	my ($self) = @_;
	return 1 if $self->{gone};
	eval { $self->{psql}->pump_nb; 1 } or $self->{gone} = 1;
	$self->{gone} = 1 unless $self->{gone} || $self->{psql}->pumpable;
	return 1 if $self->{gone};
	# Wait for the newline too, which psql writes to stderr separately.
	my $marker = qr/^done-$self->{sent}\n/m;
	return $self->{out} =~ $marker && $self->{err} =~ $marker;
}

# Waits for all statements to finish, and returns their output, or undef if psql has exited. Dies on
# timeout.
sub result
{
	my ($self, %opt) = @_;
	my $end = Time::HiRes::time() + ($opt{limit} // $PostgreSQL::Test::Utils::timeout_default);
	my ($pause, $seen) = (0, '');
	until ($self->finished)
	{
		die "timed out waiting for psql: $self->{out} $self->{err}" if Time::HiRes::time() > $end;
		# Back off while no data is flowing.
		my $lengths = join ' ', map { length $self->{$_} } qw(in out err);
		$pause = $lengths ne $seen ? 0.0003 : min($pause * 1.5, 0.05);
		$seen = $lengths;
		Time::HiRes::sleep($pause);
	}
	my ($out, $err) = ($self->{out}, $self->{err});
	$self->{out} = $self->{err} = '';
	s/^done-\d+\n?//mg for $out, $err;
	$self->{errors} .= $err;
	return undef if $self->{gone};
	chomp $out;
	return $out;
}

sub query
{
	my ($self, $sql, %opt) = @_;
	$self->send($sql);
	my $out = $self->result(%opt);
	die "the session ended: $self->{errors}" unless defined $out;
	die $self->errors if $self->{errors} =~ /(?:ERROR|FATAL):/;
	return $out;
}

sub state
{
	my ($self, $sql, %opt) = @_;
	$self->errors;
	$self->send($sql);
	$self->result(%opt);
	return $self->sqlstate;
}

sub errors
{
	my ($self) = @_;
	my $errors = $self->{errors};
	$self->{errors} = '';
	return $errors;
}

# SQLSTATE of the first error since errors() was last called; '00000' when there was none.
sub sqlstate
{
	my ($self) = @_;
	my $errors = $self->errors;
	return '00000' if $errors !~ /(?:ERROR|FATAL):/;
	return $errors =~ /(?:ERROR|FATAL):\s+([0-9A-Z]{5}):/ ? $1 : "none: $errors";
}

# Closes the session, even in the middle of a statement. The backend may take a while to exit.
sub close
{
	my ($self) = @_;
	return if $self->{closed};
	unless ($self->finished)
	{
		eval { $self->{psql}->kill_kill; };
		$self->{closed} = 1;
		return;
	}
	$self->{closed} = 1;
	$self->{in} .= "\\q\n";
	eval { $self->{psql}->finish; };
	return;
}

sub DESTROY
{
	my ($self) = @_;
	return if $self->{closed};
	local ($?, $@);
	eval { $self->{psql}->kill_kill; };
	return;
}

1;
