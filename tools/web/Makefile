# Builds jobq-web. Requires the libpq and libmicrohttpd development packages.
#
#     make            build the program; WERROR=1 treats warnings as errors
#     make install    install it, with its systemd unit on Linux; honors PREFIX and DESTDIR

PREFIX ?= /usr/local
PG_CONFIG ?= pg_config
SYSTEM := $(shell uname -s)
CFLAGS ?= -O2 -g
WARNINGS = -std=gnu2x -Wall -Wextra $(if $(WERROR),-Werror)
HARDENING = -D_FORTIFY_SOURCE=2 -fstack-protector-strong -fPIE
# Apple's linker doesn't support -z, and builds position-independent executables by default.
ifneq ($(SYSTEM),Darwin)
LINK_HARDENING = -pie -Wl,-z,relro,-z,now
endif

OBJS = main.o http.o address.o client.o files.o response.o log.o session.o route.o

jobq-web: $(OBJS)
	$(CC) $(CFLAGS) $(LINK_HARDENING) $(LDFLAGS) -o $@ $(OBJS) \
		-L$(shell $(PG_CONFIG) --libdir) -lpq -lmicrohttpd -lpthread

%.o: %.c web.h protocol.h Makefile
	$(CC) $(CPPFLAGS) $(CFLAGS) $(WARNINGS) $(HARDENING) \
		-I$(shell $(PG_CONFIG) --includedir) -c -o $@ $<

files.o: files.inc

files.inc: embed.sh read.sql change.sql page vendor $(wildcard page/* vendor/*)
	sh embed.sh >$@

install: jobq-web
	install -d $(DESTDIR)$(PREFIX)/bin
	install -m 755 jobq-web $(DESTDIR)$(PREFIX)/bin
ifeq ($(SYSTEM),Linux)
	install -d $(DESTDIR)$(PREFIX)/lib/systemd/system
	install -m 644 jobq-web.service $(DESTDIR)$(PREFIX)/lib/systemd/system
endif

clean:
	rm -f jobq-web files.inc $(OBJS)

.DELETE_ON_ERROR:
.PHONY: install clean
