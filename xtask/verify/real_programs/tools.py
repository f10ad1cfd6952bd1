"""The everyday tools of the roomy half, and how a user calls each. All scripts are for bash.

In a command, `$n` is its number, from 1 to `COUNT`. A command has no braces, because Tripod would fill them in.
"""

from dataclasses import dataclass

COUNT = 8


@dataclass(frozen=True, kw_only=True)
class Tool:
    name: str
    # The Debian packages, and a command that succeeds if the tool is installed.
    package: str
    probe: str
    # This runs first, in an empty folder. What it leaves running is outside the container of the commands.
    prepare: str = ":"
    # The results of a run are its standard output, the exit code of each command, and its files `*.out`.
    command: str
    jobs: int = 3
    # This runs after the launcher, and waits for work in the background that does not keep a processor busy.
    settle: str = ":"
    # These show that the run under xargs has done what the tool was chosen for: the number of commands that must fail,
    # a process that must outlive xargs, and a script that must succeed while the daemons still run.
    failures: int = 0
    leaves: str | None = None
    proof: str
    # This runs when all processes have ended, and adds to the files `*.out`.
    collect: str = ":"


# Each command has added the process ID of its daemon to this file.
ONE_DAEMON = f"[ $(wc -l <daemons) = {COUNT} ] && [ $(sort -u daemons | wc -l) = 1 ]"
ALL_OUTPUTS = f"[ $(find . -maxdepth 1 -name '*.out' -size +0 | wc -l) = {COUNT} ]"
# With three at once, these durations let each command end in the middle of another.
PAUSE = "sleep 0.$((2 * ($n % 3) + 2))"

# The first command that needs the daemon starts it, and the others find it.
SHARED_DAEMONS = [
    Tool(
        name="gpg", package="gpg gpg-agent", probe="gpg --version && gpg-agent --version",
        prepare="""
            mkdir -m 700 keys; export GNUPGHOME=$PWD/keys
            gpg -q --batch --passphrase '' --quick-generate-key test@example.invalid future-default
            seq 1000 | gpg -q --encrypt -r test@example.invalid >secret.gpg
            gpgconf --kill gpg-agent""",
        # gpg stays connected to its agent between two files.
        command=f"""
            export GNUPGHOME=$PWD/keys
            cp secret.gpg $n-a.gpg; cp secret.gpg $n-b.gpg
            (echo $n-a.gpg; {PAUSE}; echo $n-b.gpg) | gpg -q --batch --decrypt-files
            cat $n-a $n-b | wc -l >$n.out
            gpg-connect-agent 'getinfo pid' /bye | grep ^D >>daemons""",
        leaves="gpg-agent", proof=f"{ONE_DAEMON} && [ $(sort -u *.out) = 2000 ]",
    ),
    Tool(
        name="git-credential", package="git", probe="git --version",
        prepare="git config --global credential.helper cache",
        command=f"""
            printf '%s\\n' url=https://$n.invalid username=user password=word-$n | flock -o start git credential approve
            {PAUSE}
            echo url=https://$n.invalid | GIT_TERMINAL_PROMPT=0 git credential fill >$n.out""",
        leaves="git", proof=f"for n in 1 {COUNT}; do echo url=https://$n.invalid | git credential-cache get | grep word-$n; done",
    ),
    Tool(
        name="ssh", package="openssh-client openssh-server", probe="ssh -V && test -x /usr/sbin/sshd",
        prepare="""
            mkdir -m 700 ~/.ssh
            for key in host_key ~/.ssh/id_ed25519; do ssh-keygen -q -t ed25519 -N '' -f $key; done
            cp ~/.ssh/id_ed25519.pub ~/.ssh/authorized_keys
            echo "* $(<host_key.pub)" >~/.ssh/known_hosts
            printf '%s\\n' 'Port 2222' 'BatchMode yes' 'ControlMaster auto' 'ControlPath ~/.ssh/master' 'ControlPersist 10m' \\
                >~/.ssh/config
            [ $UID != 0 ] || mkdir -p /run/sshd
            /usr/sbin/sshd -f /dev/null -h $PWD/host_key -o ListenAddress=127.0.0.1:2222 -o StrictModes=no -o PidFile=none
            until ssh-keyscan -t ed25519 -p 2222 127.0.0.1 | grep -q .; do sleep 0.05; done""",
        command=f"""
            flock -o start ssh -n 127.0.0.1 'echo $SSH_CLIENT' >>daemons
            ssh -n 127.0.0.1 "{PAUSE}; seq $n; exit $(($n == 5 ? 3 : 0))" >$n.out""",
        failures=1, leaves="ssh", proof=f"{ONE_DAEMON} && {ALL_OUTPUTS}",
    ),
    Tool(
        name="ssh-agent", package="openssh-client", probe="ssh -V",
        prepare="ssh-keygen -q -t ed25519 -N '' -f private; mv private.pub public",
        command=f"""
            export SSH_AUTH_SOCK=$PWD/agent
            flock -o start sh -c 'ssh-add -l >/dev/null 2>&1 || (ssh-agent -a $SSH_AUTH_SOCK >>agents && ssh-add -q private)'
            {PAUSE}
            seq $n | ssh-keygen -q -Y sign -n file -f public >$n.signature
            seq $n | ssh-keygen -Y check-novalidate -n file -s $n.signature | cut -d' ' -f1-3 >$n.out""",
        leaves="ssh-agent", proof=f"[ $(grep -c 'Agent pid' agents) = 1 ] && [ $(cat *.out | grep -c Good) = {COUNT} ]",
    ),
    Tool(
        name="sccache", package="sccache gcc g++", probe="sccache --version && g++ --version",
        prepare=f"""
            for n in $(seq {COUNT}); do printf '#include <vector>\\nstd::vector<int> numbers(%s);\\n' $n >$n.cc; done
            echo broken >5.cc""",
        command=f"{PAUSE}; sccache g++ -O2 -c $n.cc -o $n.o; mv $n.o $n.out",
        failures=1, leaves="sccache", proof=f"sccache --show-stats | grep -E '^Compile requests +{COUNT}$'",
    ),
    # A daemon runs one build at a time. So there are several, and later commands take over those that are idle.
    Tool(
        name="gradle", package="gradle default-jdk-headless", probe="command -v gradle && javac -version",
        prepare=f"""
            mkdir ~/.gradle
            echo 'org.gradle.jvmargs=-Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC' >~/.gradle/gradle.properties
            for n in $(seq {COUNT}); do
                mkdir $n; touch $n/settings.gradle
                echo "task count {{ doLast {{
                    file('../daemons') << new File('/proc/self').canonicalFile.name + '\\n'
                    sleep(500 * ($n % 3 + 1))
                    file('../$n.out').text = (1..$n).sum()
                }} }}" >$n/build.gradle
            done""",
        command="gradle --quiet --offline --daemon --project-dir $n count",
        jobs=2, leaves="java", proof=f"{ALL_OUTPUTS} && [ $(sort -u daemons | wc -l) -le 4 ]",
    ),
    Tool(
        name="tmux", package="tmux", probe="tmux -V",
        command=f"""
            export TMUX_TMPDIR=$TMPDIR
            flock -o start tmux new-session -d \\
                "echo \\$PPID >>daemons; {PAUSE}; seq $n >$n.out; tmux wait-for -S done-$n; exec sleep 600"
            tmux wait-for done-$n""",
        leaves="tmux: server", proof=f"{ONE_DAEMON} && {ALL_OUTPUTS}",
    ),
    Tool(
        name="emacs", package="emacs-nox", probe="emacs --version",
        prepare="mkdir ~/.emacs.d; echo '(setq native-comp-deferred-compilation nil)' >~/.emacs.d/early-init.el",
        command=f"""
            flock -o start emacsclient --alternate-editor= --eval '(emacs-pid)' >>daemons
            {PAUSE}
            emacsclient --eval "(progn (sleep-for 0.1) (number-sequence 1 $n))" >$n.out""",
        leaves="emacs", proof=f"{ONE_DAEMON} && {ALL_OUTPUTS}",
    ),
    Tool(
        name="dmypy", package="mypy", probe="/usr/bin/dmypy --version",
        prepare=f'for n in $(seq {COUNT}); do echo "number: int = $n" >m$n.py; done; echo "number: str = 5" >m5.py',
        command=f"""
            flock -o start sh -c 'dmypy status || dmypy start -- --no-error-summary' >/dev/null
            grep -o '"pid": [0-9]*' .dmypy.json >>daemons
            {PAUSE}
            dmypy check m$n.py >$n.out""",
        failures=1, leaves="dmypy", proof=f"{ONE_DAEMON} && grep Incompatible 5.out",
    ),
    # The server has the only copy of the list, and saves it on SIGTERM.
    Tool(
        name="redis", package="redis-server", probe="redis-server --version",
        command=f"""
            flock -o start sh -c 'redis-cli -s socket ping || redis-server --port 0 --unixsocket socket --daemonize yes --pidfile pid
                until redis-cli -s socket ping | grep PONG; do sleep 0.05; done' &>/dev/null
            cat pid >>daemons
            {PAUSE}
            redis-cli -s socket rpush numbers $n >/dev/null""",
        leaves="redis-server", proof=f"{ONE_DAEMON} && [ $(redis-cli -s socket llen numbers) = {COUNT} ]",
        collect="""
            redis-server --port 0 --unixsocket socket >/dev/null &
            until redis-cli -s socket ping | grep PONG; do sleep 0.05; done
            redis-cli -s socket sort numbers >all.out; kill $!; wait""",
    ),
    # No command is connected for more than a moment. A second server would begin at 1 again.
    Tool(
        name="tickets", package="redis-server", probe="redis-server --version",
        command=f"""
            flock -o start sh -c 'redis-cli ping || redis-server --bind 127.0.0.1 --save "" --daemonize yes --pidfile pid
                until redis-cli ping | grep PONG; do sleep 0.05; done' &>/dev/null
            redis-cli incr ticket >>tickets
            {PAUSE}""",
        leaves="redis-server", proof=f"sort -n tickets | cmp - <(seq {COUNT})", collect="sort -n tickets >all.out",
    ),
]

# Each command starts a server for itself.
OWN_SERVERS = [
    Tool(
        name="postgres", package="postgresql", probe="ls /usr/lib/postgresql/*/bin/initdb",
        prepare="ln -s $(ls -d /usr/lib/postgresql/*/bin | tail -1) bin; bin/initdb --no-sync --wal-segsize 1 --pgdata empty",
        command="""
            cp -a empty $n
            bin/pg_ctl start --silent --pgdata $n --log $n.log -o "-h '' -k $PWD/$n -F"
            bin/psql -At -h $PWD/$n -c "create table numbers as select generate_series(1, $n) n" -c 'select sum(n) from numbers' \\
                postgres >$n.out
            bin/pg_ctl stop --silent --pgdata $n""",
        proof=f"grep -x 36 8.out && [ $(cat *.log | grep -c 'database system is shut down') = {COUNT} ]",
    ),
    Tool(
        name="screen", package="screen", probe="command -v screen",
        prepare="mkdir -m 700 screens",
        command=f"""
            mkfifo $n.pipe
            SCREENDIR=$PWD/screens screen -dmS job-$n bash -c "{PAUSE}; seq $n >$n.pipe; exec sleep 600"
            cat $n.pipe >$n.out""",
        leaves="screen", proof=f"{ALL_OUTPUTS} && [ $(ls screens | wc -l) = {COUNT} ]",
    ),
    # A server that survives its command keeps the port, and gives the next command the wrong page.
    Tool(
        name="fixed-port", package="python3 curl", probe="python3 --version && curl --version",
        prepare=f"for n in $(seq {COUNT}); do mkdir $n; echo page $n >$n/index.html; done",
        command="""
            python3 -m http.server --bind 127.0.0.1 --directory $n 8000 &>/dev/null &
            until curl --silent 127.0.0.1:8000 >$n.out; do sleep 0.05; done
            kill $!; wait""",
        jobs=1, proof=f"[ $(sort -u *.out | wc -l) = {COUNT} ]",
    ),
    # The same with a daemon, which leaves the session of its command.
    Tool(
        name="fixed-port-daemon", package="nginx-light curl", probe="/usr/sbin/nginx -v && curl --version",
        prepare=f"""
            for n in $(seq {COUNT}); do
                mkdir $n
                echo "pid pid; events {{}} http {{ access_log off; $(printf '%s_temp_path .; ' client_body proxy fastcgi uwsgi scgi)
                    server {{ listen 127.0.0.1:8000; return 200 'page $n\\n'; }} }}" >$n/nginx.conf
            done""",
        command="""
            /usr/sbin/nginx -p $PWD/$n -c nginx.conf -e stderr
            curl --silent 127.0.0.1:8000 >$n.out
            kill $(<$n/pid); while curl --silent 127.0.0.1:8000 >/dev/null; do sleep 0.05; done""",
        jobs=1, proof=f"[ $(sort -u *.out | wc -l) = {COUNT} ]",
    ),
]


def download(name: str, command: str) -> Tool:
    """The server takes a second for each answer. Meanwhile `curl` sleeps, and holds a share of the lock `downloads`."""
    return Tool(
        name=name, package="python3 curl", probe="python3 --version && curl --version",
        prepare="""
            python3 -c 'if True:
                import http.server, time
                class Slow(http.server.SimpleHTTPRequestHandler):
                    def do_GET(self): time.sleep(1); super().do_GET()
                http.server.ThreadingHTTPServer(("127.0.0.1", 8000), Slow).serve_forever()' &>/dev/null &
            seq 100000 >page
            until curl --silent --head 127.0.0.1:8000; do sleep 0.05; done""",
        command=f"exec 9>>downloads; flock --shared 9; {command}",
        settle="flock downloads true", leaves="curl", proof=f"for n in $(seq {COUNT}); do cmp page $n.out; done",
    )


# The work continues after the command has ended.
BACKGROUND_WORK = [
    # A commit starts `git gc --auto`, which finds one pack too many, and a large file to compress.
    Tool(
        name="git-gc", package="git", probe="git --version",
        prepare=f"""
            git config --global user.name Test; git config --global user.email test@example.invalid
            git config --global gc.autoPackLimit 1; git config --global core.fsync none
            git init -q --template= 1; cd 1
            for name in a b; do echo $name >$name; git add $name; git repack -q -d; done
            seq 500000 >large; git add large; cd ..
            for n in $(seq 2 {COUNT}); do cp -a 1 $n; done""",
        command="git -C $n commit -q -m commit-$n",
        leaves="git", proof=f"[ $(ls */.git/objects/pack/*.pack | wc -l) = {COUNT} ]",
        collect=f"for n in $(seq {COUNT}); do (cd $n; git log --format='%T %s'; git fsck --connectivity-only) &>$n.out; done",
    ),
    Tool(
        name="ampersand", package="gzip", probe="gzip --version",
        command="seq $n 600000 >$n.txt; gzip -9 $n.txt &",
        leaves="gzip", proof=f"[ $(ls *.gz | wc -l) = {COUNT} ] && gzip --test *.gz",
        collect=f"for n in $(seq {COUNT}); do zcat $n.txt.gz | cksum >$n.out; done",
    ),
    Tool(
        name="substitution", package="gzip", probe="gzip --version",
        command="seq $n 300000 > >(sort | gzip >$n.out)",
        leaves="gzip", proof=f"{ALL_OUTPUTS} && gzip --test *.out",
    ),
    download("download", "curl --silent -o $n.out 127.0.0.1:8000/page &"),
    # This one holds no pipe of its command, so it also outlives the run.
    download("download-nohup", "nohup curl --silent -o $n.out 127.0.0.1:8000/page &>/dev/null &"),
]

# The commands share files.
LOCKS_AND_CACHES = [
    Tool(
        name="flock", package="util-linux", probe="flock --version",
        prepare="echo 0 >count.out",
        command="""
            exec 9>>lock
            flock --nonblock 9 || echo $n >>waited
            flock 9; count=$(<count.out); sleep 0.1; echo $((count + 1)) >count.out; echo $n >>log; echo $n is done""",
        proof=f"[ -s waited ] && [ $(<count.out) = {COUNT} ]", collect="sort log >log.out",
    ),
    Tool(
        name="sqlite3", package="sqlite3", probe="sqlite3 --version",
        prepare="sqlite3 all.db 'pragma journal_mode = wal' 'create table numbers (n)'",
        command="""
            sqlite3 all.db '.timeout 60000' 'begin immediate' "insert into numbers select value from generate_series(1, $n)" \\
                '.shell ls all.db-wal >>logs; sleep 0.1' commit""",
        proof=f"[ $(grep -c wal logs) = {COUNT} ] && [ $(sqlite3 all.db 'select count(*) from numbers') = 36 ]",
        collect="sqlite3 all.db 'pragma integrity_check' 'select n from numbers order by n' >all.out",
    ),
    Tool(
        name="ccache", package="ccache gcc", probe="ccache --version && gcc --version",
        prepare=f'for n in $(seq {COUNT}); do echo "int number = $n;" >$n.c; done; echo broken >5.c',
        command="for _ in 1 2; do ccache gcc -O2 -c $n.c -o $n.out; done",
        failures=1, proof=f"[ $(ccache --print-stats | awk '/_cache_hit/ {{ sum += $2 }} END {{ print sum }}') = {COUNT - 1} ]",
    ),
    Tool(
        name="npm", package="npm", probe="npm --version",
        prepare=f"""
            printf '%s=false\\n' audit fund update-notifier >~/.npmrc
            mkdir package; echo '{{"name": "numbers", "version": "1.0.0"}}' >package/package.json; seq 1000 >package/numbers
            tar czf numbers.tgz package
            for n in $(seq {COUNT}); do mkdir $n; echo '{{}}' >$n/package.json; done""",
        command="cd $n; npm install --silent --offline ../numbers.tgz; cp node_modules/numbers/numbers ../$n.out",
        proof=f"{ALL_OUTPUTS} && [ $(find ~/.npm/_cacache/content-v2 -type f | wc -l) = 1 ]",
    ),
]

TOOLS = [*SHARED_DAEMONS, *OWN_SERVERS, *BACKGROUND_WORK, *LOCKS_AND_CACHES]
