# shellcheck shell=bash
# Isolates our scripts and their servers from the caller's settings. Source this file.

# Reset the settings that could point a script at the user's own server, make it wait for input, or
# change its results. jobq_tmp calls this, so most scripts don't need to.
jobq_reset_environment()
{
	local name
	# libpq, psql and the server read PGHOST, PGSERVICE, PGTZ and so on. Names that start with PG_
	# configure the build and the test harness.
	for name in "${!PG@}"; do
		[[ $name == PG_* ]] || unset "$name"
	done
	unset DATABASE_URL CDPATH LANGUAGE MAKEFLAGS TMOUT
	# An empty PSQL_PAGER takes precedence over PAGER, and disables paging.
	export LC_ALL=C.UTF-8 PSQLRC=/dev/null PSQL_PAGER='' PAGER=cat
	# The server may run as another user, who must be able to read our files.
	umask 022
	jobq_bypass_proxies
}

# Exempt loopback addresses from the user's proxies, which package managers may still need.
jobq_bypass_proxies()
{
	local hosts=${no_proxy:-${NO_PROXY:-}} loopback=localhost,127.0.0.1,::1
	# Most programs only accept the wildcard on its own, and some ignore it.
	[ "$hosts" != '*' ] || unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
	[[ $hosts == "$loopback"* ]] || hosts=$loopback${hosts:+,$hosts}
	export no_proxy=$hosts NO_PROXY=$hosts
}
