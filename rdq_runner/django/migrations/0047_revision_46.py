from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0046_revision_45"),)
    operations = (InstallSchema(46),)
