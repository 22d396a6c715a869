// Crashes in the way that the first argument selects. The second is a value that varies.
#include <assert.h>
#include <stdlib.h>
#include <string.h>

static int compact(char *log) { return *log; }
static int replay(char *log) { return *log; }

int main(int count, char **arguments) {
  int way = atoi(arguments[1]), value = atoi(arguments[2]);
  char *log = malloc(value);
  assert(way != 0);
  assert(way != 1);
  assert(way != 2 && "the term is `old'");
  // These need a sanitizer.
  if (way == 3) memset(log, 0, 2 * value);
  if (way == 4) return compact(NULL);
  free(log);
  return way == 5 ? compact(log) : replay(log);
}
