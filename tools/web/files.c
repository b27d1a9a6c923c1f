/*
 * The files of the page and the SQL statements. The assembler includes them, so the program is one
 * file and reads none.
 */
#include <inttypes.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "web.h"

/* A zero byte follows each file, so the SQL files are also C strings. */
#define EMBED(name, file)                                                             \
	__asm__(".section .rodata\n.global " #name "\n" #name ":\n.incbin \"" file "\"\n" \
			".global " #name "_end\n" #name "_end:\n.byte 0\n.previous\n");           \
	extern const char name[], name##_end[]

EMBED(read_sql, "read.sql");
EMBED(change_sql, "change.sql");
EMBED(index_html, "page/index.html");
EMBED(icon_svg, "page/icon.svg");
EMBED(style_css, "page/style.css");
EMBED(app_js, "page/app.js");
EMBED(api_js, "page/api.js");
EMBED(actions_js, "page/actions.js");
EMBED(dom_js, "page/dom.js");
EMBED(fixes_js, "page/fixes.js");
EMBED(now_js, "page/now.js");
EMBED(queue_js, "page/queue.js");
EMBED(dead_js, "page/dead.js");
EMBED(flow_js, "page/flow.js");
EMBED(groups_js, "page/groups.js");
EMBED(job_js, "page/job.js");
EMBED(plot_js, "page/plot.js");
EMBED(search_js, "page/search.js");
EMBED(schedules_js, "page/schedules.js");
EMBED(workers_js, "page/workers.js");
EMBED(events_js, "page/events.js");

#define HTML "text/html; charset=utf-8"
#define CSS "text/css; charset=utf-8"
#define JS "text/javascript; charset=utf-8"

static File files[] = {
	{"/", HTML, index_html, index_html_end, ""},
	{"/icon.svg", "image/svg+xml", icon_svg, icon_svg_end, ""},
	{"/style.css", CSS, style_css, style_css_end, ""},
	{"/app.js", JS, app_js, app_js_end, ""},
	{"/api.js", JS, api_js, api_js_end, ""},
	{"/actions.js", JS, actions_js, actions_js_end, ""},
	{"/dom.js", JS, dom_js, dom_js_end, ""},
	{"/fixes.js", JS, fixes_js, fixes_js_end, ""},
	{"/now.js", JS, now_js, now_js_end, ""},
	{"/queue.js", JS, queue_js, queue_js_end, ""},
	{"/dead.js", JS, dead_js, dead_js_end, ""},
	{"/flow.js", JS, flow_js, flow_js_end, ""},
	{"/groups.js", JS, groups_js, groups_js_end, ""},
	{"/job.js", JS, job_js, job_js_end, ""},
	{"/plot.js", JS, plot_js, plot_js_end, ""},
	{"/search.js", JS, search_js, search_js_end, ""},
	{"/schedules.js", JS, schedules_js, schedules_js_end, ""},
	{"/workers.js", JS, workers_js, workers_js_end, ""},
	{"/events.js", JS, events_js, events_js_end, ""},
};

#define N_FILES (sizeof(files) / sizeof(files[0]))

/* The entity tag is a hash of the content (FNV-1a), so a browser asks for a changed file again. */
void
files_init(void)
{
	for (size_t i = 0; i < N_FILES; i++)
	{
		uint64_t hash = UINT64_C(14695981039346656037);

		for (const char *p = files[i].start; p < files[i].end; p++)
			hash = (hash ^ (unsigned char) *p) * UINT64_C(1099511628211);
		snprintf(files[i].etag, sizeof(files[i].etag), "\"%016" PRIx64 "\"", hash);
	}
}

const File *
file_find(const char *path)
{
	for (size_t i = 0; i < N_FILES; i++)
	{
		if (strcmp(files[i].path, path) == 0)
			return &files[i];
	}
	return NULL;
}
