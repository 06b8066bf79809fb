from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0030_revision_29"),)
    operations = (InstallSchema(30),)
