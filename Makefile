# Builds jobq with PGXS. Set PG_CONFIG to choose the PostgreSQL installation.
#
#	make, make install   build and install the extension
#	make installcheck    test against a running server with jobq in shared_preload_libraries
#	make DEBUG=1         enable assertions, and the debug points that some race tests need
#	make WERROR=1        treat warnings as errors
#	make PRECOMPILE=1    precompile the server headers to speed up a full build
#	make with_llvm=yes   also build LLVM bitcode; pass this to "make install", too
#	make format          format the source code
#	make generate        regenerate the update script, doc/reference/sql and test/catalog.txt
#	make docs            build the HTML manual in doc/_site
#	make dist            create a source archive from the last commit

# Many other programs read DEBUG, so only the command line may set it.
ifneq ($(origin DEBUG),command line)
override DEBUG =
endif

EXTENSION = jobq
EXTVERSION := $(shell sed -n "s/^default_version = '\(.*\)'/\1/p" jobq.control)
MODULE_big = jobq

SRCS = $(sort $(wildcard src/*.c src/*/*.c src/*/*/*.c))
OBJS = $(SRCS:.c=.o)
# Order matters: functions must be created before the views that call them.
SQL_PARTS = $(patsubst %,src/sql/%.sql,tables testing privileges queues enqueue dequeue libraries \
	jobs dependencies steps dead_letters groups lists failures workers handlers commands schedules \
	metrics problems dashboard outbox shards verify restore end)

# There must be an update script from each release to the next. If src/sql/updates has none, because
# the release changed no SQL, we generate an empty one.
RELEASES := $(filter-out $(EXTVERSION),$(shell grep -o '^[0-9][^ ]*' src/sql/releases.txt | uniq))
NEXT_RELEASES = $(wordlist 2,$(words x $(RELEASES)),$(RELEASES) $(EXTVERSION))
UPDATES = $(join $(RELEASES:%=jobq--%--),$(NEXT_RELEASES:%=%.sql))
DATA = $(wildcard src/sql/updates/*.sql)
EMPTY_UPDATES = $(filter-out $(notdir $(DATA)),$(UPDATES))
$(foreach update,$(EMPTY_UPDATES),$(if $(filter %--$(lastword $(subst --, ,$(update))),$(DATA)), \
	$(error that version changes SQL, so src/sql/updates/$(update) is needed: run make generate)))
DATA_built = $(EXTENSION)--$(EXTVERSION).sql $(EMPTY_UPDATES)
SCRIPTS = tools/jobq-top
EXTRA_CLEAN = .build-type src/base/compat.h.gch dashboard_files.inc

REGRESS = $(sort $(basename $(notdir $(wildcard sql/*.sql))))
SPECS = $(wildcard test/isolation/specs/*.spec)
SPECS_WITHOUT_DEBUG = $(shell grep -L jobq.debug_point $(SPECS) </dev/null)
ISOLATION = $(sort $(basename $(notdir $(if $(DEBUG),$(SPECS),$(SPECS_WITHOUT_DEBUG)))))
ISOLATION_OPTS = --inputdir=test/isolation --launcher='bash test/isolation/run-spec.sh "$(bindir)/psql"'
TAP_TESTS = 1
PROVE_TESTS = test/t/*.pl tools/test/*.pl

PG_CONFIG ?= pg_config
INCLUDEDIR_SERVER := $(shell $(PG_CONFIG) --includedir-server 2>/dev/null)
PGXS := $(wildcard $(shell $(PG_CONFIG) --pgxs 2>/dev/null))

# Use -isystem so that our stricter warnings don't apply to the server headers.
PG_CPPFLAGS = -Isrc -isystem $(INCLUDEDIR_SERVER)
# Before glibc 2.34, timer_create() is in librt.
SHLIB_LINK = $(filter -lrt,$(LIBS))
# We write C23. Debian 12's GCC, which builds the packages for PostgreSQL 15, only knows it as gnu2x.
# Disable two noisy warnings: SQL-callable functions take fcinfo whether they use it or not, and
# loops compare int counters with the unsigned lengthof().
PG_CFLAGS = -std=gnu2x -Wall -Wextra -Wno-unused-parameter -Wno-sign-compare
# Before PostgreSQL 16, another library's symbols could override jobq functions of the same name.
# Apple's linker prevents that by default, and doesn't support this option.
BIND_LOCALLY = -Wl,-Bsymbolic
SHLIB_LINK += $(if $(filter darwin,$(PORTNAME)),,$(BIND_LOCALLY))
ifdef WERROR
PG_CFLAGS += -Werror
endif
ifdef DEBUG
# Assert() works in an extension even if the server was built without --enable-cassert.
PG_CPPFLAGS += -DJOBQ_DEBUG -DUSE_ASSERT_CHECKING
endif
ifdef PRECOMPILE
PG_CPPFLAGS += -include src/base/compat.h
endif

# LLVM bitcode nearly doubles the build time, and only lets the JIT compiler inline small functions.
ifneq ($(origin with_llvm),command line)
override with_llvm = no
endif

ifneq ($(PGXS),)
include $(PGXS)
# The TAP tests spend most of their time waiting, so run them in parallel.
PG_PROVE_FLAGS += -I test/lib --jobs 4
PROVE := bash test/lib/prove.sh $(top_srcdir)/src/test/perl $(PROVE)
installcheck: check-server
else
all install installcheck clean:
	@echo "could not find the PostgreSQL server development files (PGXS); set PG_CONFIG or run: bash scripts/install-deps.sh demo" >&2; exit 1
endif

# Objects are rebuilt when a header or the build type (DEBUG, WERROR) changes.
$(OBJS) $(SRCS:.c=.bc): $(wildcard src/*/*.h src/*/*/*.h) Makefile .build-type

ifdef PRECOMPILE
$(OBJS): src/base/compat.h.gch
src/base/compat.h.gch: src/base/compat.h Makefile .build-type
	rm -f $@
	$(CC) $(CFLAGS) $(CFLAGS_SL) $(CPPFLAGS) -x c-header -o $@ $<
endif

.build-type: .force
	@echo 'DEBUG=$(DEBUG) WERROR=$(WERROR) $(PG_CONFIG)' | cmp -s - $@ || echo 'DEBUG=$(DEBUG) WERROR=$(WERROR) $(PG_CONFIG)' > $@

# Compile the version into just this file, so that the update test can reuse the other objects.
VERSIONED = src/cache/version.o src/cache/version.bc
$(VERSIONED): jobq.control
$(VERSIONED): override CPPFLAGS += -DJOBQ_VERSION='"$(EXTVERSION)"'

# The dashboard is embedded in the shared library, so that applications can serve it themselves.
DASHBOARD = src/monitoring/dashboard.o src/monitoring/dashboard.bc
$(DASHBOARD): dashboard_files.inc tools/web/protocol.h
dashboard_files.inc: $(addprefix tools/web/,embed.sh read.sql change.sql page vendor) \
		$(wildcard tools/web/page/* tools/web/vendor/*)
	sh $< > $@

$(EXTENSION)--$(EXTVERSION).sql: $(SQL_PARTS)
	cat $^ > $@

$(EMPTY_UPDATES): src/sql/empty_update.sql
	cp $< $@

# The TAP tests start their own servers, and pg_regress options can choose another one.
SERVER_OPTIONS = $(filter --host% --port% --user% --temp-%,$(REGRESS_OPTS) $(EXTRA_REGRESS_OPTS))
check-server:
	@$(if $(strip $(REGRESS)$(ISOLATION)),$(if $(SERVER_OPTIONS),,bash test/lib/check-server.sh '$(bindir)/psql'))

format:
	bash scripts/lint/lint.sh --format

generate:
	python3 scripts/update_script.py
	bash scripts/docs/api.sh

docs:
	bash scripts/docs/site.sh
	@echo 'The manual is at file://$(CURDIR)/doc/_site/index.html'

dist:
	bash scripts/release/source.sh .

.PHONY: check-server dist docs format generate .force
