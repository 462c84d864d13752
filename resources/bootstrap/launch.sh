#!/bin/sh
# Runs thems-jobs on a Jenkins agent, in the agent's copy of the platform's repository. All jobs share that copy, so
# they also run while git is down or its last commit is invalid.
# THEMS_FETCHED names the checkouts that this build has made: platform, package.
# Usage: launch.sh COMMAND [OPTION...]
set -eu
home=${XDG_DATA_HOME:-$HOME/.local/share}/thems-jobs/$THEMS_FOLDER

refuse() {
    text="$1 Nothing was changed. To run it without Jenkins, type this in the platform's directory: thems-jobs $THEMS_COMMAND (--help lists its options)"
    echo "thems-jobs agent: $text" >&2
    mkdir -p "$THEMS_REPORT"
    (cd "$THEMS_REPORT" && touch plan.txt digest.txt question.txt && echo "$text" > message.txt)
    exit 2
}

# update NAME: make the copy match this build's checkout. Files that runs have written stay, unless git changes them too.
update() {
    git init --quiet "$home/$1"
    find "$home/$1/.git" -maxdepth 3 -name '*.lock' -delete # left by a killed build
    git -C "$home/$1" fetch --quiet "$PWD/fetched-$1" HEAD
    if ! [ -f "$home/$1.complete" ]; then
        git -C "$home/$1" reset --quiet --hard FETCH_HEAD
    elif ! git -C "$home/$1" reset --quiet --keep FETCH_HEAD 2>/dev/null; then
        for commit in HEAD FETCH_HEAD; do git -C "$home/$1" ls-tree -r -z --name-only $commit; done | sort -zu |
            tar -C "$home/$1" --null --ignore-failed-read -T - -cf "$home/$1.replaced.tar" 2>/dev/null
        git -C "$home/$1" reset --quiet --hard FETCH_HEAD
        echo "thems-jobs agent: git has changed a file that a run wrote, such as site.lock.json. The agent's version is in $home/$1.replaced.tar. Set shop.repository to keep them in step." >&2
    fi
    touch "$home/$1.complete"
}

# start DIRECTORY COMMAND [OPTION...]: replace this shell with thems-jobs, without the lock.
start() {
    export THEMS_DIRECTORY="$1"
    shift
    if [ -n "${THEMS_REPOSITORY:-}" ]; then
        cd "$home/package"
        exec sh resources/bootstrap/agent.sh "$@" # it releases the lock
    fi
    cd "$THEMS_DIRECTORY"
    exec thems-jobs "$@" 8>&-
}

# validate CHECKOUT [OPTION]: print its errors.
validate() { (start "$1/${THEMS_PLATFORM_DIRECTORY:-}" validate ${2:+"$2"} >/dev/null) 2>&1; }

# reject NEW OLD ERRORS: say that the jobs use the commit OLD.
reject() {
    THEMS_REJECTED=$(printf 'Commit %.8s is invalid, so the jobs use commit %.8s. %.2000s' "$1" "$2" "${3%Nothing was changed.*}")
    echo "thems-jobs agent: $THEMS_REJECTED" >&2
}

# For an agent without a copy: fail if it has got an earlier commit, because only that one is valid.
check_first_commit() {
    new=$(git -C fetched-platform rev-parse HEAD)
    errors=$(validate "$PWD/fetched-platform") && return 0
    for old in $(git -C fetched-platform rev-list --first-parent --skip=1 --max-count=10 HEAD); do
        git -C fetched-platform checkout --quiet --detach "$old"
        if validate "$PWD/fetched-platform" >/dev/null; then
            reject "$new" "$old" "$errors"
            update platform 8>&-
            break
        fi
    done
    git -C fetched-platform checkout --quiet --detach "$new"
    [ -z "$THEMS_REJECTED" ]
}

# Succeed unless this build has fetched a new commit that is invalid. Then THEMS_REJECTED says why.
check_commit() {
    [ -f "$home/platform.complete" ] || { check_first_commit; return; }
    old=$(git -C "$home/platform" rev-parse HEAD) new=$(git -C fetched-platform rev-parse HEAD)
    [ "$new" != "$old" ] || return 0
    errors=$(validate "$PWD/fetched-platform") && return 0
    if ! validate "$home/platform" >/dev/null; then # as without a site manifest: only the platform file counts
        errors=$(validate "$PWD/fetched-platform" --print) && return 0
    fi
    reject "$new" "$old" "$errors"
    return 1
}

PATH=$PATH:$HOME/.local/bin
[ -n "${THEMS_REPOSITORY:-}" ] || command -v thems-jobs >/dev/null ||
    refuse "thems-jobs is not on this agent's PATH: install it, or set jenkins.package_repository."
mkdir -p "$home"
exec 8>"$home/lock"
flock 8
THEMS_STALE='' THEMS_REJECTED=''
for name in ${THEMS_REPOSITORY:+package} platform; do
    case " ${THEMS_FETCHED:-} " in
        *" $name "*) if [ "$name" = package ] || check_commit; then update "$name" 8>&-; fi ;;
        *) THEMS_STALE=yes ;;
    esac
    [ -f "$home/$name.complete" ] || refuse "The $name repository cannot be fetched (see the log), and this agent has no copy yet."
done
export THEMS_STALE THEMS_REJECTED
directory=$home/platform/${THEMS_PLATFORM_DIRECTORY:-}
[ -d "$directory" ] || refuse "The platform's repository has no directory $THEMS_PLATFORM_DIRECTORY."
install -d -m 700 "$directory/backups" "$directory/secrets" # git ignores them
start "$directory" "$@"
