# A handler process for the kinds rot13 and words. Run it with:
#
#     workmanager worker --handlers -- perl handler.pl

use strict;
use warnings;
use JSON::PP;

my %handlers = (
    rot13 => sub { $_[0] =~ tr/A-Za-z/N-ZA-Mn-za-m/r },
    words => sub {
        my @words = split ' ', $_[0];
        die "the input has no words\n" unless @words;
        return @words . "\n";
    },
);

open my $socket, '+<&=', $ENV{WORKMANAGER_HANDLER_FD} or die "no socket: $!";
binmode $socket;
STDOUT->autoflush(1);

sub send_frame {
    my ($frame, $body) = @_;
    my $bytes = encode_json({ %$frame, bytes => length $body }) . "\n" . $body;
    while (length $bytes) {
        my $n = syswrite($socket, $bytes) // die "write: $!";
        substr($bytes, 0, $n, '');
    }
}

send_frame({ type => 'hello', protocol => 1, kinds => [keys %handlers] }, '');
while (my $line = <$socket>) {
    my $frame = decode_json($line);
    my $size = $frame->{bytes} // 0;
    read($socket, my $input, $size) == $size or last;
    next unless $frame->{type} eq 'job';
    my $output = eval { $handlers{ $frame->{kind} }->($input) };
    if (defined $output) {
        send_frame({ type => 'done', seq => $frame->{seq}, media_type => 'text/plain' }, $output);
    } else {
        send_frame({ type => 'fail', seq => $frame->{seq}, error => "$@" =~ s/\n\z//r }, '');
    }
}
