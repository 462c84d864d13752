// PHP extension that allows only root-owned files to run: no uploads, temporary files or stream filters.
// The check runs when a file is compiled, so files in OPcache cost nothing.
//
// PHP's development headers would add 30 packages to the web servers, and with them weekly updates. So the required
// PHP internals are declared here, and installed-only.sh tests the result against the installed PHP.

enum { HERE = -100, NO_FOLLOW = 0x100, TYPE = 1, OWNER = 8, REGULAR = 8, REQUIRE = 8, WARNING = 2, COMPILE_ERROR = 64 };

typedef struct { unsigned users, kind; unsigned long hash, length; char text[]; } String;  // zend_string
typedef struct { void *stream[5]; String *name, *path; unsigned char kind; } File;  // the beginning of zend_file_handle
typedef void *Compile(File *, int);

extern Compile *zend_compile_file;
extern int zend_stream_open(File *);
extern void zend_error(int, const char *, ...);
extern char *strcpy(char *, const char *);
extern unsigned long strlen(const char *);
extern int strncmp(const char *, const char *, unsigned long);
extern char *strstr(const char *, const char *);
extern int statx(int, const char *, int, unsigned, unsigned *);

static Compile *compile;

// Check the file and all its parent directories, because root may have copied files into the uploads directory.
static int belongs_to_root(const char *path)
{
    static char known[4096];  // the last accepted path, whose directories need no second check
    char name[sizeof known];
    if (strlen(path) >= sizeof name) {
        return 0;
    }
    strcpy(name, path);
    for (unsigned long end = strlen(path); end; end--) {
        unsigned seen[64] = {0};  // struct statx: word 0 is stx_mask, word 5 is stx_uid
        if (name[end] && name[end] != '/') {
            continue;
        }
        if (known[end] == '/' && !strncmp(name, known, end)) {
            break;
        }
        name[end] = 0;
        if (statx(HERE, name, NO_FOLLOW, OWNER, seen) || !(seen[0] & OWNER) || (seen[5] && seen[5] != BUILDER)) {
            return 0;
        }
    }
    strcpy(known, path);
    return 1;
}

// Check the archive of /directory/lib.phar/a.php: the longest part of the path that exists must be a regular file.
static int is_in_roots_archive(const char *path)
{
    char name[4096];
    if (path[0] != '/' || strlen(path) >= sizeof name) {
        return 0;
    }
    strcpy(name, path);
    for (unsigned long end = strlen(path); end; end--) {
        unsigned seen[64] = {0};  // the lower half of word 7 is stx_mode
        if (name[end] == '/' && (name[end] = 0, !statx(HERE, name, 0, TYPE, seen))) {
            return (seen[7] >> 12 & 15) == REGULAR && belongs_to_root(name);
        }
    }
    return 0;
}

// `name` is what the script asked for, and `path` what PHP has opened.
static int is_installed(const char *name, const char *path)
{
    if (strstr(name, "://") && strncmp(name, "phar://", 7) && strncmp(name, "file://", 7)) {
        return 0;
    }
    return strncmp(path, "phar://", 7) ? !strstr(path, "://") && belongs_to_root(path) : is_in_roots_archive(path + 7);
}

static void *compile_installed(File *file, int type)
{
    if (!file->kind && zend_stream_open(file)) {
        return compile(file, type);  // let PHP report why it cannot be opened
    }
    if (is_installed(file->name->text, (file->path ? file->path : file->name)->text)) {
        return compile(file, type);
    }
    zend_error(type == REQUIRE ? COMPILE_ERROR : WARNING, "PHP runs only files installed by root, not %s", file->name->text);
    return 0;
}

static int start(int type, int number)
{
    compile = zend_compile_file;
    zend_compile_file = compile_installed;
    return 0;
}

static struct {  // zend_module_entry
    unsigned short size; unsigned api; unsigned char debug, threads; void *settings, *needs; char *name; void *functions;
    int (*start)(int, int); void *hooks[4]; char *version; void *globals[5]; int started; unsigned char type; void *handle;
    int number; char *build;
} module = {sizeof module, API, .name = "installed_only", .start = start, .version = "1", .build = BUILD};

void *get_module(void) { return &module; }
