#!/bin/bash
# Format, static analysis and conventions. The last line is "N passed, N failed".
set -u
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit 1

. test/lib/checks.sh

# Shows the first lines that clang-format would change.
format()
{
	local f rc=0
	for f in src/*.[ch] src/*/*.[ch] tools/web/*.[ch] test/bench/*.c test/stress/*.c; do
		[ -e "$f" ] || continue
		diff -u --label "$f" --label "$f, formatted" "$f" <(clang-format-14 "$f") >/tmp/jobq-format.$$ || { rc=1; head -20 /tmp/jobq-format.$$; }
	done
	rm -f /tmp/jobq-format.$$
	[ $rc = 0 ] || echo 'to format: make format'
	return $rc
}

analyse()
{
	cppcheck --quiet --std=c99 --enable=warning,portability --inline-suppr --error-exitcode=1 \
		--suppress=missingInclude --suppress=internalAstError --suppress=normalCheckLevelMaxBranches \
		--template='{file}:{line}: {severity}: {message} [{id}]' \
		--include=test/lint/cppcheck.h -Isrc "$@" src
}

shell_syntax()
{
	local f rc=0
	while read -r f; do
		bash -n "$f" || rc=1
	done < <(find . -name .git -prune -o -name '*.sh' -print; ls .ci/run)
	return $rc
}

python_syntax()
{
	local f rc=0
	while read -r f; do
		/usr/bin/python3 -c 'import ast, sys; ast.parse(open(sys.argv[1]).read(), sys.argv[1])' "$f" || rc=1
	done < <(find . -name .git -prune -o -name '*.py' -print)
	return $rc
}

perl_syntax()
{
	local f rc=0
	while read -r f; do
		# Tests need modules of the server's build; only whole programs are compiled here.
		perl -c "$f" 2>&1 | grep -v 'syntax OK$' && rc=1
	done < <(find test/lint -name '*.pl')
	return $rc
}

# The Dockerfile copies some files only, and .dockerignore lets some through: make must find all that it needs among them.
image_files()
{
	local dir f rc=0
	dir=$(mktemp -d)
	for f in $(sed -nE 's/^COPY ([^-].*) [^ ]+$/\1/p' Dockerfile); do
		grep -qxF "!$f" .dockerignore || { echo ".dockerignore leaves out $f"; rc=1; }
		mkdir -p "$dir/$(dirname "$f")" && cp -R "$f" "$dir/$f"
	done
	find "$dir" -name '*.o' -delete
	make -n -C "$dir" with_llvm=no all install >"$dir/log" 2>&1 && grep -q 'jobq\.so' "$dir/log" || { tail -3 "$dir/log"; rc=1; }
	rm -rf "$dir"
	return $rc
}

check 'C format (clang-format-14)' format
check 'static analysis (cppcheck)' analyse
check 'static analysis (cppcheck, -DJOBQ_DEBUG)' analyse -DJOBQ_DEBUG
check 'shell syntax' shell_syntax
check 'python syntax' python_syntax
check 'perl syntax' perl_syntax
check 'the files of the Docker image' image_files
for c in $(perl test/lint/conventions.pl list); do
	check "$c" perl test/lint/conventions.pl "$c"
done

echo "$passed passed, $failed failed"
[ $failed = 0 ]
