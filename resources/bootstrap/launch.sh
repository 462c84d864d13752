#!/bin/sh
# Runs thems-jobs on a Jenkins agent, in the agent's copy of the platform's repository. All jobs share that copy, so
# they also run while git is down. THEMS_FETCHED names the checkouts that this build has made: platform, package.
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

mkdir -p "$home"
exec 8>"$home/lock"
flock 8
THEMS_STALE=
for name in platform ${THEMS_REPOSITORY:+package}; do
    case " ${THEMS_FETCHED:-} " in
        *" $name "*) update "$name" 8>&- ;;
        *) THEMS_STALE=yes ;;
    esac
    [ -f "$home/$name.complete" ] || refuse "The $name repository cannot be fetched (see the log), and this agent has no copy yet."
done
export THEMS_STALE THEMS_DIRECTORY="$home/platform/${THEMS_PLATFORM_DIRECTORY:-}"
[ -d "$THEMS_DIRECTORY" ] || refuse "The platform's repository has no directory $THEMS_PLATFORM_DIRECTORY."
install -d -m 700 "$THEMS_DIRECTORY/backups" "$THEMS_DIRECTORY/secrets" # git ignores them
if [ -n "${THEMS_REPOSITORY:-}" ]; then
    cd "$home/package"
    exec sh resources/bootstrap/agent.sh "$@" # it releases the lock
fi
PATH=$PATH:$HOME/.local/bin
command -v thems-jobs >/dev/null || refuse "thems-jobs is not on this agent's PATH: install it, or set jenkins.package_repository."
cd "$THEMS_DIRECTORY"
exec thems-jobs "$@" 8>&-
