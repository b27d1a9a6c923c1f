#!/usr/bin/perl
# Checks project conventions that the standard linters don't cover. Run it from the repository root.
#
#	conventions.pl list     list the available checks
#	conventions.pl CHECK    print "file:line: message" for each violation, and exit 1 if any
use strict;
use warnings;

my $bad = 0;
my %checks = (
	'version-ifs' => \&version_ifs,
	'double-calls' => \&double_calls,
	'sizes' => \&sizes,
	'words' => \&words,
	'whitespace' => \&whitespace,
	'security-definer' => \&security_definer,
	'c-functions' => \&c_functions,
	'expected-files' => \&expected_files,
	'versions' => \&versions,
	'descriptions' => \&descriptions,
	'pgx' => \&pgx,
	'elog' => \&elog,
	'layers' => \&layers,
	'columns' => \&columns,
	'named-tests' => \&named_tests,
	'registries' => \&registries,
	'fixes' => \&fixes,
	'events' => \&events,
	'interface' => \&interface,);

my $check = shift // 'list';
if ($check eq 'list')
{
	print "$_\n" for sort keys %checks;
	exit 0;
}
die "unknown check \"$check\"; see \"conventions.pl list\"\n" unless $checks{$check};
$checks{$check}->();
exit($bad ? 1 : 0);

sub breach
{
	print "$_[0]\n";
	$bad = 1;
}

sub slurp
{
	my ($file) = @_;
	open my $fh, '<', $file or die "$file: $!\n";
	local $/;
	return scalar(<$fh>) // '';
}

sub lines_of
{
	return split /\n/, slurp($_[0]), -1;
}

sub c_files
{
	return sort glob('src/*.[ch] src/*/*.[ch] src/*/*/*.[ch]');
}

# Return all text files in the project, including untracked ones.
sub all_files
{
	my @files;
	my @dirs = ('.');
	my $ignored = qr/^(\.|\.\.|\.git|\.build-type|\.venv|\.\w+_cache|__pycache__|_site|node_modules
		|dist|vendor|results|tmp_check|output_iso|regression\.\w+|jobq--[\d.]+(-rc\d+)?\.sql)$/x;
	while (my $dir = shift @dirs)
	{
		opendir my $dh, $dir or next;
		for my $name (sort readdir $dh)
		{
			next if $name =~ $ignored;
			my $path = $dir eq '.' ? $name : "$dir/$name";
			if (-l $path) { next }
			elsif (-d $path) { push @dirs, $path }
			elsif ($path !~ /\.(o|bc|so|png|pyc|gz)$/ && -T $path) { push @files, $path }
		}
	}
	return @files;
}

# PostgreSQL version checks must be confined to compat.h.
sub version_ifs
{
	for my $file (c_files())
	{
		next if $file eq 'src/base/compat.h';
		my $n = 0;
		for (lines_of($file))
		{
			$n++;
			breach("$file:$n: use PG_VERSION_NUM only in src/base/compat.h") if /PG_VERSION_NUM/;
		}
	}
}

# Min() and Max() evaluate their arguments twice, so forbid calls to functions whose result could
# change in between, such as those that read the clock or shared memory.
sub double_calls
{
	my $pure =
	  qr/(?:sizeof|lengthof|list_length|str\w+|hash_\w+|timestamp_add|rate_cost_to_usecs|to_unix)\(/;
	for my $file (c_files())
	{
		my $code = slurp($file);
		while ($code =~ /\bM(?:in|ax)(\((?:[^()]++|(?1))*\))/g)
		{
			my $arguments = $1;
			breach(
				"$file: Min()/Max() may evaluate $arguments twice; use min_int64() or max_int64()")
			  if $arguments =~ /\b(?!$pure)[a-z]\w*\(/;
		}
	}
}

# Limit C functions to 100 lines. Print a note for functions over 80 lines and files over 700.
sub sizes
{
	for my $file (c_files())
	{
		my @lines = lines_of($file);
		print "note: $file has $#lines lines\n" if $#lines > 700;
		my ($start, $name) = (0, '');
		for my $i (0 .. $#lines)
		{
			$name = $1 if $lines[$i] =~ /^(\w+)\(/;
			if ($lines[$i] eq '{')
			{
				$start = $i;
			}
			elsif ($lines[$i] =~ /^\}/)
			{
				my $length = $i - $start + 1;
				if ($start && $lines[$i] eq '}')
				{
					if ($length > 100)
					{
						breach("$file:$start: $name() has $length lines (maximum is 100)");
					}
					elsif ($length > 80) { print "note: $file:$start: $name() has $length lines\n" }
				}
				$start = 0;
			}
		}
	}
}

# Forbid markers for unfinished work. They are split up here so that this file doesn't match.
sub words
{
	my $words = join '|', map { join '', @$_ } [ 'TO', 'DO' ], [ 'FIX', 'ME' ], [ 'X', 'XX' ],
	  [ 'HA', 'CK:' ];
	for my $file (all_files())
	{
		my $n = 0;
		for (lines_of($file))
		{
			$n++;
			breach("$file:$n: leftover $1 marker") if /\b($words)(?!\w)/;
		}
	}
}

sub whitespace
{
	for my $file (all_files())
	{
		next if $file =~ m{(^|/)expected/|\.patch$|\.diff$};    # verbatim program output
		next if $file =~ /\.([cm]?[jt]s|css|go)$/;              # Prettier and gofmt check these
		my $text = slurp($file);
		breach("$file: missing newline at end of file") if $text ne '' && $text !~ /\n\z/;
		breach("$file: blank line at end of file") if $text =~ /\n\n\z/;
		breach("$file: contains carriage returns; use LF line endings") if $text =~ /\r/;
		my $n = 0;
		for (split /\n/, $text)
		{
			$n++;
			breach("$file:$n: trailing whitespace") if /[ \t]$/ && $file !~ /\.md$/;
			breach("$file:$n: indented with spaces instead of tabs")
			  if /^ {4}/ && $file =~ m{^(src/.*\.[ch]|src/sql/.*\.sql)$};
		}
	}
}

# SECURITY DEFINER functions must set search_path.
sub security_definer
{
	for my $file (sort glob('src/sql/*.sql'))
	{
		my $text = slurp($file);
		my $at = 0;
		$text =~ s/--[^\n]*//g;
		while ($text =~
			/CREATE\s+(?:OR\s+REPLACE\s+)?(?:FUNCTION|PROCEDURE)\s+([\w.]+)(.*?);\s*(?=\n|\z)/gsi)
		{
			my ($name, $rest) = ($1, $2);
			# Attributes can appear before or after the function body, so check both places.
			my $tail = substr($text, pos($text), 4000);
			if (($rest =~ tr/$//) % 4 && $tail =~ /^(.*?\$\w*\$[^;]*);/s) { $rest .= $1 }
			next unless $rest =~ /SECURITY\s+DEFINER/i;
			breach("$file: $name is SECURITY DEFINER without SET search_path")
			  unless $rest =~ /SET\s+search_path/i;
		}
	}
}

# Every C function declared in the extension script must be defined in C, and vice versa.
sub c_functions
{
	my (%sql, %c);
	for my $file (sort glob('src/sql/*.sql'))
	{
		my $text = slurp($file);
		$sql{$1} = $file while $text =~ /'MODULE_PATHNAME'\s*,\s*'(\w+)'/g;
	}
	for my $file (c_files())
	{
		my $text = slurp($file);
		$c{$1} = $file while $text =~ /^PG_FUNCTION_INFO_V1\((\w+)\)/gm;
	}
	for (sort keys %sql) { breach("$sql{$_}: $_ is not defined in any C file") unless $c{$_} }
	for (sort keys %c) { breach("$c{$_}: $_ is not declared in any SQL file") unless $sql{$_} }
}

# Every test must have an expected output file, and vice versa.
sub expected_files
{
	for ([ 'sql', 'sql', 'expected' ],
		[ 'test/isolation/specs', 'spec', 'test/isolation/expected' ])
	{
		my ($dir, $ext, $expected) = @$_;
		for my $in (sort glob("$dir/*.$ext"))
		{
			my ($name) = $in =~ m{([^/]+)\.$ext$};
			breach("$in: missing expected output $expected/$name.out")
			  unless -e "$expected/$name.out";
		}
		for my $out (sort glob("$expected/*.out"))
		{
			my ($name) = $out =~ m{([^/]+)\.out$};
			(my $base = $name) =~ s/_\d$//;
			breach("$out: missing test file $dir/$name.$ext")
			  unless -e "$dir/$name.$ext" || -e "$dir/$base.$ext";
		}
	}
}

# The version number must be the same everywhere, except that Debian and Python use their own
# formats for release candidates.
sub versions
{
	my ($version) = slurp('jobq.control') =~ /^default_version\s*=\s*'([^']+)'/m
	  or die "jobq.control: default_version is missing\n";
	my %others = (
		'debian/changelog' => qr/\Ajobq \(([^)]+)/,
		'CHANGELOG.md' => qr/\A.*?^## (?!Unreleased$)(\S+)/ms,
		'clients/node/package.json' => qr/"version"\s*:\s*"([^"]+)"/,
		'clients/node/package-lock.json' => qr/"name": "jobq-client",\s*"version": "([^"]+)"/,
		'clients/node/src/worker/report.ts' => qr/^const LIBRARY_VERSION = '([^']+)'/m,
		'clients/python/pyproject.toml' => qr/^version = "([^"]+)"/m,
		'clients/python/src/jobq/_worker/report.py' => qr/^LIBRARY_VERSION = "([^"]+)"/m,
		'clients/go/report.go' => qr/libraryVersion = "([^"]+)"/,
		'META.json' => qr/^\t+"version": "([^"]+)"/m,);
	my %spelled = (
		'debian/changelog' => $version =~ s/-/~/r,
		'clients/python/pyproject.toml' => $version =~ s/-//r);
	for my $file (sort keys %others)
	{
		my $wanted = $spelled{$file} // $version;
		my @found = slurp($file) =~ /$others{$file}/g;
		breach("$file: version is $_, but must be $wanted to match jobq.control")
		  for grep { $_ ne $wanted } @found ? @found : 'none';
	}
	require JSON::PP;
	my $meta = eval { JSON::PP::decode_json(slurp('META.json')) } or return breach("META.json: $@");
	my $status = $version =~ /-/ ? 'testing' : 'stable';
	breach("META.json: release_status must be \"$status\" for version $version")
	  if $meta->{release_status} ne $status;
}

# Every package describes itself with the README's first sentence.
sub descriptions
{
	my ($sentence) = slurp('README.md') =~ /\*\*A (.*?)\.\*\*/s
	  or die "README.md: the first sentence is missing\n";
	my @files = qw(META.json jobq.control Dockerfile debian/control.in clients/go/doc.go
	  clients/node/package.json clients/python/pyproject.toml);
	for my $file (@files)
	{
		breach("$file: the description must contain \"$sentence\"")
		  if index(slurp($file), $sentence) < 0;
	}
}

# Go gives an application the minimum version that we require, and not the latest. So the library
# must require the pgx that jobq-run ships, or its users would miss security fixes.
sub pgx
{
	my ($current) = slurp('tools/run/go.mod') =~ m{(pgx/v5 \S+)};
	breach("clients/go/go.mod: must require $current, as tools/run/go.mod does")
	  if index(slurp('clients/go/go.mod'), $current) < 0;
}

# elog(ERROR) is reserved for can't-happen cases. Print the count, so that we notice if it grows.
sub elog
{
	my $n = 0;
	for my $file (c_files())
	{
		$n += () = slurp($file) =~ /\belog\(\s*(?:ERROR|FATAL|PANIC)/g;
	}
	print "note: $n elog(ERROR) calls in src\n";
}

# The directories of src/ form layers, listed here from top to bottom; subdirectories belong to
# their parent's layer. A file may include headers of a lower layer, or of its own layer as long as
# there is no cycle. Each file has a unique name, and is listed in the README of its directory.
sub layers
{
	my @layers = (
		['hooks'], ['background'], ['maintenance'], ['commands'], [ 'api', 'admin', 'monitoring' ],
		['jobs'], ['transaction'], ['store'], ['cache'], ['shmem'], ['base']);
	my (%level, %dir_of, %uses);
	for my $i (0 .. $#layers) { $level{$_} = $i for @{ $layers[$i] } }
	for my $file (c_files())
	{
		my ($path, $name) = $file =~ m{^(.*)/(\w+)\.[ch]$} or next;
		my $dir = (split m{/}, $path)[1] // '';
		breach("$file:1: file name $name is already used in $dir_of{$name}")
		  if ($dir_of{$name} // $path) ne $path;
		$dir_of{$name} = $path;
		breach("$path/README.md: missing an entry for $name")
		  if $dir ne '' && slurp("$path/README.md") !~ /`\Q$name\E(\.[ch])?`/;
		breach("$file:1: src/$dir is missing from the layer list in conventions.pl")
		  unless $dir eq '' || defined $level{$dir};
		my $n = 0;
		for (lines_of($file))
		{
			$n++;
			breach("$file:$n: SQL-callable functions belong in commands, api, admin or monitoring")
			  if /^PG_FUNCTION_INFO_V1/
			  && $dir !~ /^(commands|api|admin|monitoring)$/
			  && $file ne 'src/jobq.c';
			my ($included, $other, $header) = m{^#include "((\w+)/(?:\w+/)?(\w+)\.h)"} or next;
			next unless $dir ne '' && -e "src/$included";
			if ($other eq $dir) { $uses{$name}{$header} = "$file:$n" if $header ne $name }
			elsif ($level{$other} <= $level{$dir})
			{
				breach(
					"$file:$n: $dir cannot include headers from $other, which is not a lower layer"
				);
			}
		}
	}
	for my $start (sort keys %uses)
	{
		my @path = ([ $start, $start ]);
		my %seen;
		while (my $at = shift @path)
		{
			for my $next (sort keys %{ $uses{ $at->[0] } // {} })
			{
				breach("$uses{$at->[0]}{$next}: include cycle: $at->[1] $next") if $next eq $start;
				push @path, [ $next, "$at->[1] $next" ] unless $seen{$next}++;
			}
		}
	}
}

# Limit lines to 100 columns in src/, the Python library and clients/conformance. The other
# libraries have their own formatters. SQL and Perl files elsewhere may use 120 columns, to fit the
# statements in tests. The rows of a table are exempt.
sub columns
{
	for my $file (all_files())
	{
		next if $file =~ m{^src/sql/updates/.*\.sql$};    # generated
		my $strict = $file =~ m{^src/|^clients/conformance/|^clients/.*\.py$};
		my $limit = $strict ? 100 : 120;
		next unless $strict || $file =~ /\.(sql|spec|pl|pm)$/;
		my $n = 0;
		for my $line (lines_of($file))
		{
			$n++;
			1 while $line =~ s/^([^\t]*)\t/$1 . ' ' x (4 - length($1) % 4)/e;
			breach("$file:$n: line too long (" . length($line) . " > $limit columns)")
			  if length($line) > $limit && $line !~ /^\|/ && $file !~ m{/values/};
		}
	}
}

# Forbid package registry host names, so that users can choose their own mirror. Lock files should
# identify packages by checksum only. The names are split up so that this file doesn't match.
sub registries
{
	my $hosts = join '|', map { join '\.', @$_ } [ 'npmjs', 'org' ], [ 'yarnpkg', 'com' ],
	  [ 'pypi', 'org' ], [ 'pythonhosted', 'org' ],
	  [ 'proxy\.golang', 'org' ], [ 'sum\.golang', 'org' ], [ 'maven', 'org' ],
	  [ 'maven\.apache', 'org' ];
	for my $file (all_files())
	{
		my $n = 0;
		for (lines_of($file))
		{
			$n++;
			breach("$file:$n: do not hard-code the package registry $1")
			  if /\b($hosts)\b/ && !/org\.apache\.maven/;
		}
	}
}

# Tests cited in the documentation must exist. Any quoted text after a test's file name must appear
# in that file, as a comment or test description.
sub named_tests
{
	my %where = (
		sql => 'sql/%s.sql',
		specs => 'test/isolation/specs/%s.spec',
		t => 'test/t/%s.pl',
		tool => 'tools/test/%s.pl',
		pgtap => 'test/pgtap/%s.sql');
	my $flat = sub {
		my ($text) = @_;
		$text =~ s/\n\s*(--|#)\s*/ /g;
		$text =~ s/\s+/ /g;
		return lc $text;
	};
	my $document = 'test/CASES.md';
	my $number = 0;
	for my $line (lines_of($document))
	{
		$number++;
		my ($file, $text);
		while ($line =~ m{\b(sql|specs|t|tool|pgtap)/([a-z0-9_]+)\b|"([^"]+)"}g)
		{
			if (defined $1)
			{
				$file = sprintf $where{$1}, $2;
				$text = -e $file ? $flat->(slurp($file)) : undef;
				breach("$document:$number: $file does not exist") unless defined $text;
			}
			elsif (defined $text && index($text, $flat->($3)) < 0)
			{
				breach("$document:$number: $file does not contain \"$3\"");
			}
		}
	}
}

# The dashboard must have a button or a hint for every function that problems(), explain_job() or
# explain_queue() can suggest as a fix.
sub fixes
{
	my $fixes = slurp('tools/web/page/fixes.js');
	my $found = 0;
	for my $file (glob 'src/monitoring/*.c')
	{
		my $source = slurp($file);
		while ($source =~ /\breason_set_fix\(\s*[^,;]+,([^,;]+),/g)
		{
			for my $function ($1 =~ /"(\w+)"/g)
			{
				$found++;
				breach(
					"tools/web/page/fixes.js: missing a case for $function(), suggested in $file")
				  unless $fixes =~ /\bcase '$function':/;
			}
		}
	}
	breach('src/monitoring: found too few suggested fixes; update the pattern in conventions.pl')
	  if $found < 10;
}

# No SQL function returns the event names, so these files hard-code them. Each list must include
# every event that a queue can publish.
sub events
{
	my %lists = (
		'clients/node/src/client/subscribe.ts' => qr/const QUEUE_EVENTS\b.*? = (.*?) satisfies/s,
		'clients/go/events.go' => qr/\nconst \((.*?)\n\)/s,
		'clients/python/src/jobq/_literals.py' => qr/\nQueueEvent = Literal(.*?)\n\]/s,
		'src/sql/restore.sql' => qr/events <@ '(.*?)'/s);
	my $chosen = sub {
		join ' ', sort grep { !/^(all|dead_alert|lost|Event\w+)$/ } @_;
	};
	my $events = $chosen->(slurp('src/base/event_kind.c') =~ /\[EVENT_\w+\] = "(\w+)"/g);
	for my $file (sort keys %lists)
	{
		my ($list) = slurp($file) =~ $lists{$file};
		breach("$file: event list must match src/base/event_kind.c: $events")
		  unless $list && $chosen->($list =~ /\w+/g) eq $events;
	}
}

# Cap the number of public functions and views. They can't be changed once released, so adding one
# should be a deliberate decision.
sub interface
{
	my %most = (functions => 92, views => 17);
	my $script = join '', map { slurp($_) } glob 'src/sql/*.sql';
	my $granted = join ' ', $script =~ /^GRANT SELECT ON ([^;]+) TO PUBLIC;/mg;
	my %count = (
		functions => scalar(() = $script =~ /^CREATE (?:FUNCTION|PROCEDURE) jobq\.[a-z]/mg),
		views => scalar(() = $granted =~ /\bjobq\.[a-z]/g));
	for (sort keys %most)
	{
		print "note: $count{$_} public $_\n";
		breach("src/sql: has $count{$_} public $_, but at most $most{$_} are allowed")
		  if $count{$_} > $most{$_};
		breach("src/sql: found no public $_; update the pattern in conventions.pl")
		  if $count{$_} == 0;
	}
}
